// Checks that each accepted job is done or dead, in order, with one lease at a time and one effect.

package main

import (
	"cmp"
	"math"
	"slices"
	"time"
)

type queueCounts struct {
	Name                                                     string
	Accepted, Waiting, Leased, Retrying, Delayed, Dead, Done int
}

func (it queueCounts) pending() int { return it.Waiting + it.Leased + it.Retrying }

// listQueues returns the counts of the queues with workers, and the number of recorded effects.
func listQueues() (all []queueCounts, effects int) {
	for _, it := range lines[queueCounts](must("queues", "list", "--json")) {
		if it.Name == "effects" {
			effects = it.Accepted
		} else {
			all = append(all, it)
		}
	}
	return
}

// drain waits until the workers have emptied the queues, for as long as they make progress.
func (q *queues) drain() {
	time.Sleep(delayTime)
	for least, progressed := math.MaxInt, now(); least > 0; time.Sleep(time.Second) {
		all, _ := listQueues()
		left := 0
		for _, it := range all {
			left += it.pending() + it.Delayed
		}
		if left < least {
			least, progressed = left, now()
		} else if now() > progressed+patience {
			wrong("the workers cannot empty the queues: %+v", all)
			return
		}
	}
}

// readEffects takes every recorded effect. If an answer is lost, its effects come again when their leases expire.
func (q *queues) readEffects() {
	_, total := listQueues()
	seen := map[string]bool{}
	if !within(patience, func() bool {
		for _, effect := range take("effects", `{"max":256,"wait":"1s"}`) {
			if !seen[effect.ID] {
				seen[effect.ID] = true
				q.change(effect.Value.Job, func(it *job) { it.effects = append(it.effects, effect) })
			}
		}
		return len(seen) >= total
	}) {
		wrong("the queue of effects has accepted %d jobs, and delivered %d", total, len(seen))
	}
}

func (q *queues) check() {
	q.readEffects()
	for _, queue := range queueNames {
		for _, dead := range lines[taken](must("queues", "dead", queue, "--json")) {
			q.change(dead.Value.Job, func(it *job) {
				if it.isDead, it.ids[dead.ID] = true, true; !it.isRejected && dead.Attempt < attempts {
					wrong("%s is dead after %d attempts", dead.Value.Job, dead.Attempt)
				}
			})
		}
	}
	unfinished, paths := map[string][]string{}, map[string][]*job{}
	for name, it := range q.jobs {
		count("jobs "+it.outcome, 1)
		it.check(name)
		if (it.outcome == "accepted" || len(it.leases) > 0) && len(it.effects) == 0 && !it.isDead && !it.maybeDone {
			unfinished[it.queue] = append(unfinished[it.queue], name)
		}
		if it.queue == "ordered" && len(it.leases) > 0 {
			paths[it.path] = append(paths[it.path], it)
		}
	}
	all, _ := listQueues()
	for _, it := range all {
		count("jobs dead", it.Dead)
		left := it.pending() + it.Delayed
		if missing := unfinished[it.Name]; len(missing) > left || it.Accepted != it.Done+it.Dead+left {
			wrong("%d jobs are neither done nor dead, such as %v, and the queue has %+v", len(missing), missing[:min(3, len(missing))], it)
		}
	}
	for path, jobs := range paths {
		slices.SortFunc(jobs, func(a, b *job) int { return a.number - b.number })
		for i, next := range jobs[1:] {
			end := jobs[i].leases[len(jobs[i].leases)-1].index
			for _, effect := range jobs[i].effects {
				end = order(effect.Position)
			}
			if next.leases[0].index <= end {
				wrong("%s#%d was leased before the end of #%d", path, next.number, jobs[i].number)
			}
		}
	}
}

// expectedLease is much longer in the control, so that even a slow worker sees the next lease too early.
func expectedLease() time.Duration {
	if *areQueuesLoose {
		return time.Hour
	}
	return leaseTime
}

func (it *job) check(name string) {
	slices.SortFunc(it.leases, func(a, b *lease) int { return cmp.Compare(a.index, b.index) })
	count("effects", len(it.effects))
	switch {
	case len(it.ids) > 1:
		wrong("%s became %d jobs", name, len(it.ids))
	case it.outcome == "refused" && len(it.ids) > 0:
		wrong("%s was refused, and became a job", name)
	case len(it.effects) > 1 || len(it.finishers) > 1:
		wrong("%s was finished twice: %v, with %d effects", name, it.finishers, len(it.effects))
	case it.isDead && len(it.effects)+len(it.finishers) > 0:
		wrong("%s is both done and dead", name)
	case len(it.finishers) > 0 && len(it.effects) == 0 && !it.maybeDone:
		wrong("the acknowledged transaction of %s has no effect", name)
	}
	finishers := it.finishers
	for _, effect := range it.effects {
		finishers = append(finishers, effect.Value.Receipt)
	}
	for i, next := range it.leases[min(1, len(it.leases)):] {
		former := it.leases[i]
		isGivenUp := former.given != 0 && former.given < next.received
		if !isGivenUp {
			count("leases that expired", 1)
		}
		if former.index == next.index || !isGivenUp && next.received < former.from+expectedLease()+firstBackoff-10*time.Millisecond {
			wrong("%s was leased again too early: %+v and %+v", name, *former, *next)
		}
		if slices.Contains(finishers, former.receipt) {
			wrong("%s was finished with %s, and also leased as %s", name, former.receipt, next.receipt)
		}
	}
}
