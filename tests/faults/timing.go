// The run's clock, waits, and loops that run beside each other.

package main

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// How long the cluster may take to do what it must do once no fault prevents it. This allows for a busy machine.
const patience = 2 * time.Minute

var began = time.Now()

func now() time.Duration { return time.Since(began) }

// within repeats a check until it holds, and returns false if the limit passes first.
func within(limit time.Duration, check func() bool) bool {
	for end := now() + limit; !check(); time.Sleep(100 * time.Millisecond) {
		if now() > end {
			return false
		}
	}
	return true
}

// recovers repeats a check until it holds, and returns false if patience runs out. If the cluster is slow to recover, the
// load waits meanwhile, because on a busy machine it can take the CPU time that the nodes need.
func recovers(check func() bool) bool {
	if within(20*time.Second, check) {
		return true
	}
	count("recoveries for which the load waited", 1)
	isLoadHeld.Store(true)
	defer isLoadHeld.Store(false)
	return within(patience, check)
}

// pause waits for a random number of seconds within a range.
func pause(least, most float64) {
	time.Sleep(time.Duration((least + rand.Float64()*(most-least)) * float64(time.Second)))
}

// While this is set, no loop begins another round.
var isLoadHeld atomic.Bool

// A load is a group of loops that end together.
type load struct {
	loops sync.WaitGroup
	ended atomic.Bool
}

func (l *load) repeat(pause time.Duration, step func(round int)) {
	l.loops.Go(func() {
		for round := 1; !l.ended.Load(); round++ {
			for isLoadHeld.Load() {
				time.Sleep(100 * time.Millisecond)
			}
			step(round)
			time.Sleep(rand.N(2 * pause))
		}
	})
}

func (l *load) end() {
	l.ended.Store(true)
	l.loops.Wait()
}
