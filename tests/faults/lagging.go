// A leader that learns of a commit later than a follower does.
//
// With three voters, a follower acknowledges a write as soon as it and the leader have flushed it. A linearizable read must
// include that write even if the leader has no answer for it yet. With equal delays, such an answer reaches the leader before
// a later read is confirmed, which would hide a wrong read index. So one follower's datagrams to the leader are made late,
// and the other follower answers heartbeats but completes no flush.

package main

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// The opening step repeats until so many writes were acknowledged ahead of the leader.
const earlyAcknowledgements = 3

type link struct{ from, to *node }

// The relays add lateness to the delay of this link.
var lateLink atomic.Pointer[link]

// lateness exceeds the two round trips of a linearizable read at a follower, with a margin for a busy machine.
func lateness() time.Duration { return 2**roundTrip + 300*time.Millisecond }

// keepLeaderBehind makes the link from the second node to the first late, and holds the flushes of the remaining nodes.
func keepLeaderBehind(all []*node) (repair func()) {
	lateLink.Store(&link{from: all[1], to: all[0]})
	for _, n := range all[2:] {
		n.set(controlHolds, 1)
	}
	return func() {
		lateLink.Store(nil)
		for _, n := range all[2:] {
			n.set(controlHolds, 0)
		}
	}
}

// lag keeps the leader behind several times during the ordinary load.
func lag() {
	for range 4 {
		repair := keepLeaderBehind(leaderFirst())
		time.Sleep(lateness())
		pause(0.2, 0.6)
		repair()
		pause(0.3, 0.8)
	}
}

// readAheadOfLeader records linearizable reads that begin after a follower has acknowledged a write, and before the leader
// has applied it.
func readAheadOfLeader(topics *registers) {
	early := 0
	if !within(patience, func() bool {
		if readAfterLateWrite(topics) {
			early++
		}
		return early == earlyAcknowledgements
	}) {
		doubt("only %d of %d writes were acknowledged ahead of the leader", early, earlyAcknowledgements)
	}
	count("writes acknowledged ahead of the leader", early)
	requireReady("the reads ahead of the leader")
}

// readAfterLateWrite returns whether the leader lacked the write when the reads began, and then answered one of them.
func readAfterLateWrite(topics *registers) bool {
	all, topic := leaderFirst(), fmt.Sprint("registers/ahead-", now().Milliseconds())
	leader, writer, other := all[0], all[1], all[2]
	// This write is acknowledged by the follower whose flushes are held next, so that follower is not behind.
	if !topics.put(topic, 1, other.ask) {
		return false
	}
	repair := keepLeaderBehind(all)
	defer repair()
	if !topics.put(topic, 2, writer.ask) {
		return false
	}
	var reads sync.WaitGroup
	var applied, confirmed int
	reads.Go(func() { applied, _ = topics.read(topic, 1, "local", leader.ask) })
	reads.Go(func() { confirmed, _ = topics.read(topic, 2, "read", leader.ask) })
	reads.Go(func() { topics.read(topic, 3, "read", other.ask) })
	// A correct read at the other follower may wait for its flush.
	time.Sleep(lateness())
	repair()
	reads.Wait()
	return applied == 1 && confirmed != 0
}
