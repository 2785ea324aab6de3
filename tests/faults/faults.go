// The kinds of faults, and their order.

package main

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"syscall"
	"time"
)

// Each fault is repaired before it returns. Clocks go wrong beside them.
var faults = map[string]func(){
	"cut-one":    func() { outage(members()[:1]...) },
	"cut-leader": func() { outage(leaderFirst()[0]) },
	"cut-two":    func() { outage(leaderFirst()[:2]...) },
	"cut-all":    func() { outage(members()...) },
	// The second cut hits the recovery, or the election after it.
	"cut-twice": func() { outage(members()...); pause(0.02, 1); outage(members()...) },
	"isolate":   func() { partition(leaderFirst(), true, true) },
	"one-way":   func() { isMute := rand.IntN(2) == 0; partition(leaderFirst(), isMute, !isMute) },
	"freeze": func() {
		n := leaderFirst()[0]
		n.signal(syscall.SIGSTOP)
		pause(0.5, 3)
		n.signal(syscall.SIGCONT)
	},
	"transfer": func() {
		for range 3 {
			cli("cluster", "transfer")
		}
	},
	// The node needs a snapshot, and loses power again while it gets it.
	"behind": func() {
		n := anyMember()
		cutPower(n)
		for i := range 28 {
			writeBallast(i, 500_000)
		}
		pause(1, 2)
		n.start()
		pause(0.1, 1.2)
		outage(n)
	},
	"lag":     lag,
	"add":     add,
	"remove":  remove,
	"replace": replace,
}

// partition separates a minority, which begins with the first node. The minority cannot send, receive, or do either.
func partition(all []*node, isMute, isDeaf bool) {
	few := (len(all) - 1) / 2
	for _, inside := range all[:few] {
		for _, outside := range all[few:] {
			if isMute {
				inside.block(outside)
			}
			if isDeaf {
				outside.block(inside)
			}
		}
	}
	pause(1.5, 4)
	for _, n := range all {
		n.unblock()
	}
}

// jumpClock sets the wall clock of one node wrong for some seconds. A jump backwards stays within the validity of the certificates.
// It is also longer than an outage, after which two voters could not tell otherwise which of their clocks is right.
func jumpClock(int) {
	n := leaderFirst()[rand.IntN(2)]
	seconds := []int64{-1800, -600, -300, 3, 60, 8 * 3600, 40 * 86400}[rand.IntN(7)]
	say("the clock of %s jumps by %d s", n.name, seconds)
	count("clock jumps", 1)
	n.set(controlClock, seconds)
	pause(2, 8)
	n.set(controlClock, 0)
	// One comparison of the clocks must not see two wrong ones.
	pause(2, 2)
}

// writeBallast makes the log grow, so that the nodes take snapshots and purge.
func writeBallast(round, size int) {
	ask("PUT", fmt.Sprint("topics/ballast/", round%4), fmt.Sprintf(`"%d%s"`, rand.Int(), strings.Repeat("x", size)))
}

// injectFaults chooses faults in a random order, in which each kind comes once before any comes again. It completes
// the first round even on a machine that is too slow to do so in time.
func injectFaults(names []string, until time.Duration) {
	for round := 1; ; round++ {
		for _, at := range rand.Perm(len(names)) {
			if round > 1 && now() > until {
				return
			}
			say("%s, with %d members", names[at], len(members()))
			count("fault "+names[at], 1)
			faults[names[at]]()
			requireReady(names[at])
			pause(0.5, 2)
		}
	}
}
