// Reads, writes and compare-and-set on topics, whose histories must be linearizable.

package main

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// An operation on one topic. Every written value is unique, and 0 stands for a missing topic.
type operation struct {
	kind            string // This is read, local (a read that need not be current), write or swap.
	expected, value int
	outcome         string // This is done, unsatisfied or unknown.
}

var register = porcupine.Model{
	Init: func() any { return 0 },
	Step: func(state, input, _ any) (bool, any) {
		switch it := input.(operation); {
		case it.kind == "read" || it.kind == "local":
			return state == it.value, state
		case it.outcome == "unsatisfied":
			return state != it.expected, state
		case it.kind == "write" || state == it.expected:
			return true, it.value
		default:
			return it.outcome == "unknown", state
		}
	},
	DescribeOperation: func(input, _ any) string { return fmt.Sprint(input) },
}

type registers struct {
	sync.Mutex
	histories map[string][]porcupine.Operation
}

func newRegisters() *registers {
	return &registers{histories: map[string][]porcupine.Operation{}}
}

func (r *registers) record(topic string, client int, began time.Duration, it operation) {
	ended := int64(now())
	if it.outcome == "unknown" {
		ended = math.MaxInt64
	}
	count(it.kind+" "+it.outcome, 1)
	r.Lock()
	defer r.Unlock()
	r.histories[topic] = append(r.histories[topic], porcupine.Operation{ClientId: client, Input: it, Call: int64(began), Return: ended})
}

// read records a read, and returns the value and its ETag.
func (r *registers) read(topic string, client int, kind string, by sender) (int, string) {
	began := now()
	query := "?read=local"
	if kind == "read" {
		query = ""
	}
	a := by("GET", "topics/"+topic+query, "")
	value, _ := strconv.Atoi(string(a.body))
	if a.status == 200 || a.status == 404 {
		r.record(topic, client, began, operation{kind: kind, value: value, outcome: "done"})
	}
	return value, a.header.Get("ETag")
}

// put records one plain write, and returns whether it was acknowledged.
func (r *registers) put(topic string, value int, by sender) bool {
	began := now()
	a := by("PUT", "topics/"+topic, fmt.Sprint(value))
	r.recordWrite(topic, 0, began, operation{kind: "write", value: value}, a)
	return a.isDone()
}

// write sends and records a write. Half of the writes are repeated with an idempotency key until their outcome is known.
func (r *registers) write(topic string, client int, it operation, method, path, body string, headers ...string) {
	began, by := now(), ask
	if rand.IntN(2) == 0 {
		by, headers = insist, append(headers, "Idempotency-Key", fmt.Sprint("value-", it.value))
	}
	a := by(method, path, body, headers...)
	r.recordWrite(topic, client, began, it, a)
	if a.isDone() && rand.IntN(4) == 0 {
		checkAtLeast(topic, a.index())
	}
}

// recordWrite leaves out a write that was refused, so its value must never be read.
func (r *registers) recordWrite(topic string, client int, began time.Duration, it operation, a answer) {
	switch {
	case a.isDone():
		it.outcome = "done"
	case a.status == 412:
		it.outcome = "unsatisfied"
	case a.isUnknown() || now()-began > time.Minute:
		it.outcome = "unknown"
	default:
		if !a.isRefused() {
			wrong("a write to %s got %d %s", topic, a.status, a.body)
		}
		return
	}
	r.record(topic, client, began, it)
}

// checkAtLeast verifies that a read which names the index of a write includes that write.
func checkAtLeast(topic, index string) {
	a := ask("GET", "topics/"+topic+"?read=local&at_least="+index, "")
	if a.status == 404 || a.status == 200 && order(a.header.Get("ETag")) < order(index) {
		wrong("a read of %s with at_least=%s gave %d with the version %s", topic, index, a.status, a.header.Get("ETag"))
	}
	count("reads with at_least", 1)
}

// order turns an index or a position, such as 78.3, into a number.
func order(index string) int64 {
	var entry, command int64
	fmt.Sscanf(strings.Trim(index, `"`), "%d.%d", &entry, &command)
	return entry<<20 + command
}

// run lets eight clients use two topics, which change every four seconds to keep the histories short.
func (r *registers) run(l *load) {
	for client := range 8 {
		l.repeat(25*time.Millisecond, func(round int) {
			topic, value := fmt.Sprintf("registers/%d-%d", now()/(4*time.Second), rand.IntN(2)), round*10+client
			switch rand.IntN(6) {
			case 0, 1:
				r.read(topic, client, "read", ask)
			case 2:
				r.write(topic, client, operation{kind: "write", value: value}, "PUT", "topics/"+topic, fmt.Sprint(value))
			default:
				expected, version := r.read(topic, client, "local", ask)
				swap := operation{kind: "swap", expected: expected, value: value}
				if expected == 0 {
					r.write(topic, client, swap, "PUT", "topics/"+topic, fmt.Sprint(value), "If-None-Match", "*")
				} else if rand.IntN(2) == 0 {
					r.write(topic, client, swap, "PUT", "topics/"+topic, fmt.Sprint(value), "If-Match", version)
				} else {
					steps := fmt.Sprintf(`{"steps":[{"set":%q,"value":%d,"ifValue":%d}]}`, topic, value, expected)
					r.write(topic, client, swap, "POST", "transactions", steps)
				}
			}
		})
	}
}

// check reads each topic a last time, and judges its history twice: without the local reads, and with them as a control.
func (r *registers) check() {
	rejectedControls, undecided := 0, 0
	for _, topic := range slices.Sorted(maps.Keys(r.histories)) {
		r.read(topic, 0, "read", insist)
		all := r.histories[topic]
		current := slices.DeleteFunc(slices.Clone(all), func(it porcupine.Operation) bool { return it.Input.(operation).kind == "local" })
		result, details := porcupine.CheckOperationsVerbose(register, current, 5*time.Second)
		count("histories "+string(result), 1)
		switch result {
		case porcupine.Illegal:
			picture := strings.ReplaceAll(topic, "/", "-") + ".html"
			porcupine.VisualizePath(register, details, in(picture))
			wrong("the history of %s is not linearizable (%s)", topic, picture)
		case porcupine.Unknown:
			undecided++
		}
		// One rejection is enough, so the later controls get little time.
		limit := 5 * time.Second
		if rejectedControls > 0 {
			limit = 200 * time.Millisecond
		}
		if porcupine.CheckOperationsTimeout(register, all, limit) == porcupine.Illegal {
			rejectedControls++
		}
	}
	count("histories rejected with local reads (control)", rejectedControls)
	if rejectedControls == 0 {
		doubt("no history was rejected with its local reads, so the check cannot fail")
	}
	if undecided > len(r.histories)/2 {
		doubt("%d of %d histories were not decided in time", undecided, len(r.histories))
	}
}
