// The cluster: its creation, its members and its status.

package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
)

const password = "password-of-the-administrator"

var nodes []*node

// createCluster prepares five nodes, and starts three of them.
func createCluster() {
	os.WriteFile(in("admin.password"), []byte(password+"\n"), 0o600)
	must("cert", "ca", "--dir", folder)
	for k := range 5 {
		n := &node{name: fmt.Sprint("n", k+1), port: *firstPort + 10*k}
		n.control, _ = os.Create(in(n.name + ".control"))
		n.control.Truncate(controlBlocked + 65536)
		n.set(controlFlush, 6000)
		must("cert", "node", n.name, "--dir", folder)
		nodes = append(nodes, n)
	}
	if hasRelays() {
		startRelays()
	}
	os.WriteFile(in("client.toml"), fmt.Appendf(nil, "addresses = [%s]\nca = 'ca.pem'\nprincipal = 'admin'\n"+
		"password_file = 'admin.password'\n", addresses(nodes, 0)), 0o600)
	for _, n := range nodes[:3] {
		n.configure(3, nodes[:3])
		n.isMember.Store(true)
		n.start()
	}
	requireReady("their first start")
}

func addresses(of []*node, offset int) (list string) {
	for _, n := range of {
		list += fmt.Sprintf("'127.0.0.1:%d', ", n.port+offset)
	}
	return
}

// members returns the members in a random order.
func members() []*node {
	all := slices.DeleteFunc(slices.Clone(nodes), func(n *node) bool { return !n.isMember.Load() })
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	return all
}

func anyMember() *node { return members()[0] }

type clusterStatus struct {
	Leader string
	Nodes  []struct {
		Name, Membership, State string
		StateHash               string `json:"state_hash"`
	}
}

func status() (found clusterStatus) {
	for _, n := range members() {
		if json.Unmarshal(send(n.port+2, "GET", "/status", "").body, &found) == nil && found.Leader != "" {
			break
		}
	}
	return
}

// leaderFirst returns the members, beginning with the leader if there is one.
func leaderFirst() []*node {
	all, name := members(), status().Leader
	at := max(0, slices.IndexFunc(all, func(n *node) bool { return n.name == name }))
	all[0], all[at] = all[at], all[0]
	return all
}

// requireReady ends the run unless all members become ready.
func requireReady(after string) {
	isNotReady := func(n *node) bool { return !n.isReady() }
	if !recovers(func() bool { return !slices.ContainsFunc(members(), isNotReady) }) {
		wrong("the members are not ready after %s", after)
		finish()
	}
}
