// Checks of the nodes' states and logs at the end of a run.

package main

import (
	"fmt"
	"os"
	"regexp"
	"strings"
)

var (
	warning = regexp.MustCompile(`(WARN|ERROR) .*event="(Q-\d+)"`)
	// report the loss of committed entries, and Q-212 reports a state that had diverged. The others report
	// a hole in the log or a damaged snapshot, which no power cut may cause.
	alarm = regexp.MustCompile(`.*(panicked|"Q-(122|123|212|102|110|114|115)").*`)
)

func checkHashes() {
	hashes := map[string]bool{}
	if !within(patience, func() bool {
		clear(hashes)
		for _, it := range status().Nodes {
			hashes[it.StateHash] = true
		}
		return len(hashes) == 1 && !hashes[""]
	}) {
		wrong("the state hashes differ: %v", hashes)
	}
}

// checkLogs also counts what the nodes have been through.
func checkLogs() {
	for _, n := range nodes {
		log, _ := os.ReadFile(in(n.name + ".log"))
		for _, event := range []string{"a snapshot was written", "a snapshot was installed", "the log is purged", "the last write to the log was torn"} {
			count("log: "+event, strings.Count(string(log), event))
		}
		for _, found := range warning.FindAllSubmatch(log, -1) {
			count(fmt.Sprintf("log: %s %s", found[1], found[2]), 1)
		}
		if line := alarm.Find(log); line != nil {
			wrong("%s has logged: %.300s", n.name, line)
		}
	}
}
