package queuetest

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// violationsMax limits the violations that one check reports.
const violationsMax = 10

// remains is what the jobs have left in a Log whose queue is empty, by job ID.
type remains struct {
	effects map[int][]int // the deliveries whose transactions committed
	dead    map[int][]int // the attempts that each dead letter reports

	redriven int // the dead letters of rejectsGroup
}

// check returns the violations in a history.
func check(jobs []*job, left remains) error {
	var errs []error
	byKey := make(map[string][]*job)
	for _, j := range jobs {
		effects, dead := left.effects[j.id], left.dead[j.id]
		if problem := cmp.Or(j.checkDeliveries(effects), j.checkEnd(effects, dead)); problem != "" {
			errs = append(errs, fmt.Errorf("%s: effects of deliveries %v, dead letters after attempts %v: %v", problem, effects, dead, j))
		}
		if j.key != "" && j.delay == 0 && len(j.deliveries) > 0 { // a delayed job takes its place when it is due
			byKey[j.key] = append(byKey[j.key], j)
		}
	}
	for _, line := range byKey {
		slices.SortFunc(line, func(a, b *job) int { return cmp.Compare(a.deliveries[0].offset, b.deliveries[0].offset) })
		for i, j := range line {
			until := j.heldUntil(len(left.dead[j.id]) > 0)
			if n := slices.IndexFunc(line[i+1:], func(next *job) bool { return next.deliveries[0].seen.tick < until }); n >= 0 {
				errs = append(errs, fmt.Errorf("out of order: %v\nwas overtaken by %v", j, line[i+1+n]))
			}
		}
	}
	return errors.Join(errs[:min(len(errs), violationsMax)]...)
}

// checkDeliveries describes a delivery that must not have happened, or returns "".
func (j *job) checkDeliveries(effects []int) string {
	for _, d := range j.deliveries {
		switch {
		case j.produced == failed:
			return "delivered although its transaction failed"
		case d.offset != j.deliveries[0].offset:
			return "delivered at two offsets"
		case d.seen.isWithin(j.delay, j.created):
			return "delivered before its time"
		}
		for _, c := range j.deliveries {
			if !d.follows(c) || c.result != confirmed && !slices.Contains(effects, c.id) {
				continue
			}
			switch {
			case c.outcome == j.success || c.outcome == reject:
				return "delivered again after it was finished"
			case c.outcome != fail && d.seen.isWithin(retryDelay, c.decided):
				return "retried before its time"
			case c.outcome != snooze && d.attempt <= c.attempt:
				return "an attempt was not counted"
			}
		}
	}
	return ""
}

// checkEnd describes how the job's end contradicts its history, or returns "".
func (j *job) checkEnd(effects, dead []int) string {
	if len(effects)+len(dead) > 1 {
		return "finished twice"
	}
	for _, d := range j.deliveries {
		switch stored := slices.Contains(effects, d.id); {
		case stored && d.result == failed:
			return "a failed transaction has an effect"
		case d.result != confirmed:
		case d.outcome == commit && !stored:
			return "a committed transaction has no effect"
		case d.outcome == accept && len(dead) > 0:
			return "dead although it was acknowledged"
		}
	}
	switch {
	case len(dead) > 0:
		if dead[0] < maxAttempts && j.last(reject) == nil {
			return "dead with attempts left"
		}
	case len(effects) == 0 && j.last(accept) == nil && (j.produced == confirmed || len(j.deliveries) > 0):
		return "lost"
	}
	return ""
}

// last returns a delivery that has the outcome and that no other follows, or nil.
func (j *job) last(o outcome) *delivery {
	for _, c := range j.deliveries {
		if c.outcome == o && !slices.ContainsFunc(j.deliveries, func(d *delivery) bool { return d.follows(c) }) {
			return c
		}
	}
	return nil
}

// heldUntil returns a tick at which the job was certainly still unfinished. A dead job may have lost its
// last lock at any time.
func (j *job) heldUntil(dead bool) (tick int) {
	for _, d := range j.deliveries {
		tick = max(tick, d.started.tick)
		if d.result == confirmed || !dead && d == j.last(j.success) {
			tick = max(tick, d.decided.tick)
		}
	}
	return tick
}
