// Checks the guarantees of topics and work queues while a cluster suffers faults. See README.md.
package main

import (
	"flag"
	"maps"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"
)

var (
	program, shim, folder string

	seconds        = flag.Int("seconds", 140, "for how many seconds faults begin; each kind comes at least once")
	chosenFaults   = flag.String("faults", strings.Join(slices.Sorted(maps.Keys(faults)), ",")+",clock", "the kinds of faults")
	firstPort      = flag.Int("port", 31000, "the first of 50 ports on loopback")
	roundTrip      = flag.Duration("round-trip", 0, "the round trip between any two nodes, such as 70ms")
	keepsFolder    = flag.Bool("keep", false, "keep the nodes' data and logs even if the run is right")
	tearsAlways    = flag.Bool("tear-always", false, "tear the unflushed writes at every power cut, instead of at half of them")
	isDiskLying    = flag.Bool("lying-disk", false, "a control: acknowledged writes are lost once, so the run must end wrong")
	areQueuesLoose = flag.Bool("loose-queues", false, "a control: the queues have no order and short leases, so the run must end wrong")
)

// A run that lasts this much longer than its faults is taken to hang.
const overtime = 15 * time.Minute

// Followers do not recognise commits on shorter links. On longer ones, the timeouts of the requests and leases are too short.
const roundTripMin, roundTripMax = time.Millisecond, 250 * time.Millisecond

func main() {
	if len(os.Args) < 3 {
		cannot("start this program with tests/faults/run")
	}
	program, shim = os.Args[1], os.Args[2]
	flag.CommandLine.Parse(os.Args[3:])
	if *roundTrip != 0 && (*roundTrip < roundTripMin || *roundTrip > roundTripMax) {
		cannot("the round trip must be 0, or between %v and %v", roundTripMin, roundTripMax)
	}
	names, hasClocks := readFaults()
	createFolder()
	duration := time.Duration(*seconds) * time.Second
	go stopAtSignalOr(duration + overtime)

	createCluster()
	createQueues()
	var clients, workers load
	topics, jobs := newRegisters(), newQueues()
	provokeStaleRead(topics)
	if hasRelays() {
		readAheadOfLeader(topics)
	}
	jobs.run(&clients, &workers)
	topics.run(&clients)
	clients.repeat(200*time.Millisecond, func(round int) { writeBallast(round, 60_000) })
	if hasClocks {
		clients.repeat(4*time.Second, jumpClock)
	}
	injectFaults(names, now()+duration)
	if *isDiskLying {
		loseAcknowledged(topics)
	}
	clients.end()

	say("a last power cut of all members, then the checks")
	outage(members()...)
	requireReady("the last power cut")
	topics.check()
	jobs.drain()
	workers.end()
	checkHashes()
	jobs.check()
	checkLogs()
	finish()
}

// readFaults returns the chosen faults that take turns, and whether clocks go wrong beside them.
func readFaults() (names []string, hasClocks bool) {
	for name := range strings.SplitSeq(*chosenFaults, ",") {
		if name == "clock" {
			hasClocks = true
		} else if faults[name] == nil {
			cannot("there is no fault %q", name)
		} else {
			names = append(names, name)
		}
	}
	if len(names) == 0 {
		cannot("choose a fault besides the clock")
	}
	return
}

// createFolder resolves symbolic links, because the shim recognises the nodes' files by their real paths.
func createFolder() {
	path, err := os.MkdirTemp("", "faults-")
	if err == nil {
		path, err = filepath.Abs(path)
	}
	if err == nil {
		folder, err = filepath.EvalSymlinks(path)
	}
	if err != nil {
		cannot("%v", err)
	}
}

func in(names ...string) string { return filepath.Join(append([]string{folder}, names...)...) }

func stopAtSignalOr(limit time.Duration) {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	select {
	case received := <-signals:
		cannot("the run was ended by a signal (%v)", received)
	case <-time.After(limit):
		cannot("the run has not ended within %v", limit)
	}
}
