// The findings and counts of a run, and its last line.

package main

import (
	"fmt"
	"maps"
	"os"
	"slices"
	"sync"
)

// Only so many findings of each kind are printed.
const shownPerKind = 3

var (
	results        sync.Mutex
	counts         = map[string]int{}
	findingsByKind = map[string]int{}
	wrongs, doubts []string
)

func say(format string, values ...any) {
	fmt.Printf("%5.1f s  %s\n", now().Seconds(), fmt.Sprintf(format, values...))
}

func count(what string, more int) {
	results.Lock()
	defer results.Unlock()
	counts[what] += more
}

func note(list *[]string, format string, values ...any) {
	results.Lock()
	defer results.Unlock()
	*list = append(*list, fmt.Sprintf(format, values...))
	findingsByKind[format]++
	if findingsByKind[format] <= shownPerKind {
		say("! "+format, values...)
	}
}

// wrong reports that the cluster has broken a guarantee.
func wrong(format string, values ...any) { note(&wrongs, format, values...) }

// doubt reports that the run proves too little.
func doubt(format string, values ...any) { note(&doubts, format, values...) }

// cannot ends a run that cannot continue.
func cannot(format string, values ...any) {
	doubt(format, values...)
	finish()
}

// finish ends the nodes, prints the counts and the verdict, and exits. The folder stays unless the run is right.
func finish() {
	// Both locks are held until the exit, so that no node starts, and the end of the nodes causes no findings.
	starts.Lock()
	results.Lock()
	for _, n := range nodes {
		n.kill()
	}
	for _, n := range nodes {
		n.awaitEnd()
	}
	for _, what := range slices.Sorted(maps.Keys(counts)) {
		fmt.Printf("%8d  %s\n", counts[what], what)
	}
	if len(wrongs)+len(doubts) == 0 && !*keepsFolder {
		os.RemoveAll(folder)
	} else if folder != "" {
		fmt.Println("The nodes' data and logs are in", folder)
	}
	if len(wrongs) > 0 {
		fmt.Printf("wrong: %s (%d in all)\n", wrongs[0], len(wrongs))
		os.Exit(1)
	} else if len(doubts) > 0 {
		fmt.Println("cannot run:", doubts[0])
		os.Exit(2)
	}
	fmt.Println("right")
	os.Exit(0)
}
