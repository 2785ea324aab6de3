// Faults that add, remove and replace members.

package main

import (
	"math/rand/v2"
	"os"
	"slices"
)

// disturbed runs a change of the membership. Half of the changes lose their leader, or all power, at some point.
func disturbed(change func()) {
	done := make(chan struct{})
	go func() { change(); close(done) }()
	if pause(0, 0.6); rand.IntN(2) == 0 {
		switch all := leaderFirst(); rand.IntN(3) {
		case 0:
			outage(all[0])
		case 1:
			outage(all...)
		default:
			partition(all, true, true)
		}
	}
	<-done
}

func membership(n *node) (role string, isKnown bool) {
	found := status()
	for _, it := range found.Nodes {
		if it.Name == n.name {
			role = it.Membership
		}
	}
	return role, found.Leader != ""
}

func awaitVoter(n *node) {
	if !recovers(func() bool { role, _ := membership(n); return role == "voter" }) {
		wrong("%s has not become a voter", n.name)
	}
}

func add() {
	at := slices.IndexFunc(nodes, func(n *node) bool { return !n.isMember.Load() })
	if at < 0 {
		return
	}
	n := nodes[at]
	os.RemoveAll(in(n.name + ".data"))
	n.configure(0, nodes)
	n.start()
	n.isMember.Store(true)
	disturbed(func() { awaitVoter(n) })
}

func remove() {
	if len(members()) == 3 {
		add()
	}
	n := leaderFirst()[rand.IntN(2)]
	n.mayEnd.Store(true)
	n.isMember.Store(false)
	disturbed(func() {
		if !recovers(func() bool {
			if _, err := cli("cluster", "remove", n.name); err != nil {
				say("%.200q", err)
			}
			role, isKnown := membership(n)
			return isKnown && role == ""
		}) {
			wrong("%s cannot be removed", n.name)
		}
	})
	cutPower(n)
}

func replace() {
	n := leaderFirst()[rand.IntN(2)]
	cutPower(n)
	os.RemoveAll(in(n.name + ".data"))
	n.configure(0, nodes)
	n.start()
	disturbed(func() {
		if !recovers(func() bool {
			_, err := cli("cluster", "replace", n.name)
			if err != nil {
				say("%.200q", err)
			}
			// A fault can take the answer from a command that has succeeded.
			return err == nil || n.isReady()
		}) {
			wrong("%s cannot be replaced", n.name)
		}
		awaitVoter(n)
	})
}
