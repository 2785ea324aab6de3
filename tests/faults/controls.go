// Controls: deliberate violations, which show that the checks can fail.

package main

import (
	"fmt"
	"time"
)

// provokeStaleRead makes sure that one history has a local read of an outdated value, which the faults alone do not guarantee.
// A follower that receives nothing from its peers answers that read.
func provokeStaleRead(topics *registers) {
	if !within(patience, func() bool {
		all, topic := leaderFirst(), fmt.Sprint("registers/stale-", now().Milliseconds())
		leader, follower := all[0], all[1]
		hasFirstValue := func() bool { value, _ := topics.read(topic, 0, "local", follower.ask); return value == 1 }
		if !topics.put(topic, 1, leader.ask) || !within(5*time.Second, hasFirstValue) {
			return false
		}
		for _, n := range all {
			n.block(follower)
			defer n.unblock()
		}
		return topics.put(topic, 2, leader.ask) && hasFirstValue()
	}) {
		doubt("no follower has answered a local read with an outdated value")
	}
	requireReady("the control with a local read")
}

// loseAcknowledged lets no flush have an effect for a while, and then cuts the power. At least one write is acknowledged
// in that time.
func loseAcknowledged(topics *registers) {
	for _, n := range nodes {
		n.set(controlLies, 1)
	}
	pause(1, 1)
	if !within(patience, func() bool { return topics.put(fmt.Sprint("registers/lost-", now().Milliseconds()), 1, ask) }) {
		cannot("no write was acknowledged while the disks ignored flushes")
	}
	tearsNothing.Store(true)
	cutPower(members()...)
	for _, n := range members() {
		n.set(controlLies, 0)
		n.start()
	}
	requireReady("the loss of acknowledged writes")
}
