// Publishers and workers of three work queues, which record what they see.

package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"
)

// Jitter shortens the first backoff of one second by up to a quarter.
const leaseTime, firstBackoff, delayTime, attempts = 2 * time.Second, 750 * time.Millisecond, 4 * time.Second, 5

// The nodes know their common time only to a round trip, which can take this long on a busy machine.
const timePrecision = time.Second

// The publisher of an ordered path is at most so many jobs ahead of the workers, so that a slow machine can empty the queue.
const backlogMax = 10

// The queue `effects` has no workers. It records what the transactions with `done` have published, and at which position.
var queueNames = []string{"plain", "ordered", "delayed"}

type lease struct {
	receipt  string
	index    int64
	from     time.Duration // The request that began or last extended the lease was sent at this time.
	received time.Duration
	given    time.Duration // Its worker tried to give it up at this time, unless this is 0.
}

type job struct {
	queue, path string
	number      int
	outcome     string // Its publication was accepted or refused, or the outcome is unknown.
	index       string
	sent        time.Duration
	ids         map[string]bool
	leases      []*lease
	isRejected  bool
	maybeDone   bool     // A plain `done` was sent.
	finishers   []string // The transactions with these receipts were acknowledged.
	effects     []taken
	isDead      bool
}

type taken struct {
	ID, Receipt, Position string
	Attempt               int
	Value                 struct{ Job, Receipt string }
}

type queues struct {
	sync.Mutex
	jobs map[string]*job
	// For each path, the highest number of a job that a worker has received.
	reached map[string]int
}

func newQueues() *queues {
	return &queues{jobs: map[string]*job{}, reached: map[string]int{}}
}

func (q *queues) change(name string, change func(*job)) {
	q.Lock()
	defer q.Unlock()
	if q.jobs[name] == nil {
		wrong("the job %q was never published", name)
		return
	}
	change(q.jobs[name])
}

func (q *queues) reachedOn(path string) int {
	q.Lock()
	defer q.Unlock()
	return q.reached[path]
}

func createQueues() {
	must("queues", "put", "effects", "--select", "?effects//", "--lease", "20s", "--attempts", "100")
	for _, queue := range queueNames {
		options := append([]string{"--lease", leaseTime.String()}, map[string][]string{"ordered": {"--ordered"}}[queue]...)
		if *areQueuesLoose {
			options = []string{"--lease", "1s"}
		}
		must(append([]string{"queues", "put", queue, "--select", "?" + queue + "//", "--attempts", fmt.Sprint(attempts)}, options...)...)
	}
}

func (q *queues) run(publishers, workers *load) {
	for _, queue := range queueNames {
		for k := range map[string]int{"plain": 3, "ordered": 8, "delayed": 1}[queue] {
			pause := map[string]time.Duration{"ordered": 350 * time.Millisecond}[queue] + 100*time.Millisecond
			path := fmt.Sprint(queue, "/", k)
			publishers.repeat(pause, func(round int) {
				for queue == "ordered" && round > q.reachedOn(path)+backlogMax && !publishers.ended.Load() {
					time.Sleep(pause)
				}
				q.publish(queue, path, round)
			})
		}
		for range 3 {
			workers.repeat(10*time.Millisecond, func(int) { q.work(queue, workers) })
		}
	}
}

// publish sends a job with an idempotency key until it is accepted, and sometimes repeats an earlier one. One path has no keys.
func (q *queues) publish(queue, path string, number int) {
	request := func(number int, by sender) answer {
		name := fmt.Sprint(path, "#", number)
		headers := map[string][]string{"delayed": {"quorate-delay", delayTime.String()}}[queue]
		if path != "plain/0" {
			headers = append(headers, "Idempotency-Key", name)
		}
		return by("POST", "topics/"+path, fmt.Sprintf(`{"job":%q}`, name), headers...)
	}
	it := &job{queue: queue, path: path, number: number, sent: now(), ids: map[string]bool{}}
	q.Lock()
	q.jobs[fmt.Sprint(path, "#", number)] = it
	q.Unlock()
	by := insist
	if path == "plain/0" {
		by = ask
	}
	a := request(number, by)
	if it.outcome, it.index = "unknown", a.index(); a.isDone() {
		it.outcome = "accepted"
	} else if a.isRefused() && path == "plain/0" {
		it.outcome = "refused"
	}
	if earlier := 1 + rand.IntN(number); path != "plain/0" && rand.IntN(5) == 0 {
		again := request(earlier, ask)
		q.change(fmt.Sprint(path, "#", earlier), func(it *job) {
			if it.outcome == "accepted" && !again.isUnknown() && !again.isRefused() {
				count("keys repeated", 1)
				if again.index() != it.index || again.header.Get("Idempotent-Replayed") != "true" {
					wrong("the repetition of %s#%d got %d %s, the first request %s", path, earlier, again.status, again.body, it.index)
				}
			}
		})
	}
}

func take(queue, request string) []taken {
	var batch struct{ Jobs []taken }
	json.Unmarshal(ask("POST", "queues/"+queue+"/take", request).body, &batch)
	return batch.Jobs
}

func (q *queues) work(queue string, workers *load) {
	sent := now()
	for _, got := range take(queue, `{"max":4,"wait":"200ms"}`) {
		held := &lease{receipt: got.Receipt, index: order(got.Receipt[strings.LastIndex(got.Receipt, ":")+1:]), from: sent, received: now()}
		count("leases", 1)
		q.change(got.Value.Job, func(it *job) {
			it.ids[got.ID], it.leases = true, append(it.leases, held)
			q.reached[it.path] = max(q.reached[it.path], it.number)
			if queue == "delayed" && held.received-it.sent < delayTime-timePrecision {
				wrong("%s came after %v, before its delay had passed", got.Value.Job, held.received-it.sent)
			}
		})
		workers.loops.Go(func() { q.handle(queue, got.Value.Job, held) })
	}
}

// handle does one of the things that a worker can do with a job.
func (q *queues) handle(queue, name string, held *lease) {
	settle := func(result, more string) bool {
		a := ask("POST", "queues/"+queue+"/settle", fmt.Sprintf(`{%q:[{"receipt":%q%s}]}`, result, held.receipt, more))
		return a.isDone() && strings.Contains(string(a.body), `"stale":0`)
	}
	dice := rand.IntN(100)
	if *areQueuesLoose && rand.IntN(3) == 0 {
		// Only a slow worker reveals loose queues, so the control has many.
		dice = 28
	}
	switch {
	case dice < 10:
		q.change(name, func(*job) { held.given = now() })
		settle([]string{"retry", "release"}[dice%2], `,"delay":"50ms"`)
		return
	case dice < 12:
		q.change(name, func(it *job) { it.isRejected = true })
		settle("reject", "")
		return
	case dice < 22:
		q.change(name, func(it *job) { it.maybeDone = true })
		if settle("done", "") {
			q.change(name, func(it *job) { it.finishers = append(it.finishers, held.receipt) })
		}
		return
	case dice < 25: // It extends the lease, and uses it.
		pause(1, 1.5)
		if sent := now(); settle("extend", "") {
			q.change(name, func(*job) { held.from = sent })
		}
		pause(1, 2)
	case dice < 29: // It is too slow, and races with the next worker.
		pause(2.5, 4)
	}
	steps := fmt.Sprintf(`{"steps":[{"done":%q},{"publish":"effects/all","value":{"job":%q,"receipt":%[1]q}}]}`, held.receipt, name)
	for range 1 + rand.IntN(10)/9 {
		if a := insist("POST", "transactions", steps); a.isDone() {
			q.change(name, func(it *job) { it.finishers = append(it.finishers, held.receipt) })
		} else {
			count("transactions with a stale receipt", 1)
		}
	}
}
