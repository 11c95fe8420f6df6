package queuetest

import (
	"cmp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// at returns the moment at a tick. A tick lasts 10 ms.
func at(tick int) moment { return moment{tick: tick, wall: time.UnixMilli(int64(10 * tick))} }

// seenAt returns a delivery to a worker that started at tick 0.
func seenAt(tick, attempt int, o outcome, r result) *delivery {
	return &delivery{attempt: attempt, started: at(0), seen: at(tick), decided: at(tick + 1), outcome: o, result: r}
}

func toNewWorker(d *delivery) *delivery { d.started = at(d.seen.tick - 1); return d }

func TestCheck(t *testing.T) {
	type ds = []*delivery
	accepted := func(tick, attempt int) *delivery { return seenAt(tick, attempt, accept, confirmed) }
	wrongClock := accepted(5, 1)
	wrongClock.seen.era = 1
	elsewhere := accepted(5, 2)
	elsewhere.offset = 1
	for _, tc := range []struct {
		name          string
		job           job
		effects, dead []int
		next          *delivery // of the next job with the same key
		want          string    // "" for no violation
	}{
		{name: "retried and accepted", job: job{deliveries: ds{seenAt(1, 1, retry, confirmed), accepted(12, 2)}}, next: accepted(14, 1)},
		{name: "unconfirmed acknowledgement is lost", job: job{deliveries: ds{seenAt(1, 1, accept, unknown), accepted(5, 2)}}},
		{name: "expired delivery is seen late", job: job{deliveries: ds{accepted(1, 2), seenAt(9, 1, fail, unknown)}}, next: accepted(5, 1)},
		{name: "unconfirmed job never arrives", job: job{produced: unknown}},
		{name: "dies unseen", dead: []int{maxAttempts}},
		{name: "early by a wrong clock", job: job{delay: time.Second, deliveries: ds{wrongClock}}},

		{name: "next attempt", job: job{deliveries: ds{accepted(1, 1), accepted(5, 2)}}, want: "delivered again"},
		{name: "same attempt", job: job{deliveries: ds{accepted(1, 1), accepted(5, 1)}}, want: "delivered again"},
		{name: "state rolled back", job: job{deliveries: ds{accepted(1, 2), toNewWorker(seenAt(5, 1, accept, unknown))}}, want: "delivered again"},
		{name: "effect without acknowledgement", job: job{success: commit, deliveries: ds{seenAt(1, 1, commit, unknown), seenAt(5, 2, fail, unknown)}}, effects: []int{0}, want: "delivered again"},
		{name: "aborted", job: job{produced: failed, deliveries: ds{accepted(1, 1)}}, want: "its transaction failed"},
		{name: "duplicate", job: job{deliveries: ds{seenAt(1, 1, fail, unknown), elsewhere}}, want: "two offsets"},
		{name: "early", job: job{delay: time.Second, deliveries: ds{accepted(99, 1)}}, want: "delivered before its time"},
		{name: "early retry", job: job{deliveries: ds{seenAt(1, 1, snooze, confirmed), accepted(11, 1)}}, want: "retried before its time"},
		{name: "uncounted", job: job{deliveries: ds{seenAt(1, 1, fail, confirmed), accepted(5, 1)}}, want: "not counted"},
		{name: "never delivered", want: "lost"},
		{name: "never retried", job: job{deliveries: ds{seenAt(1, 1, accept, unknown), seenAt(5, 2, fail, unknown)}}, want: "lost"},
		{name: "no dead letter", job: job{deliveries: ds{seenAt(1, 1, reject, confirmed)}}, want: "lost"},
		{name: "acknowledgement without effect", job: job{success: commit, deliveries: ds{seenAt(1, 1, commit, unknown)}}, want: "lost"},
		{name: "two dead letters", dead: []int{maxAttempts, maxAttempts}, want: "finished twice"},
		{name: "two effects", effects: []int{0, 1}, want: "finished twice"},
		{name: "effect and dead letter", effects: []int{0}, dead: []int{maxAttempts}, want: "finished twice"},
		{name: "failed commit", job: job{success: commit, deliveries: ds{seenAt(1, 1, commit, failed)}}, effects: []int{0}, want: "has an effect"},
		{name: "lost commit", job: job{success: commit, deliveries: ds{seenAt(1, 1, commit, confirmed)}}, want: "has no effect"},
		{name: "accepted and dead", job: job{deliveries: ds{accepted(1, 1)}}, dead: []int{maxAttempts}, want: "dead although"},
		{name: "dead too soon", job: job{deliveries: ds{seenAt(1, 1, fail, confirmed)}}, dead: []int{1}, want: "attempts left"},
		{name: "overtaken", job: job{deliveries: ds{seenAt(5, 1, accept, unknown)}}, next: accepted(1, 1), want: "out of order"},
		{name: "overtaken in a retry", job: job{deliveries: ds{seenAt(1, 1, fail, confirmed), seenAt(9, 2, reject, confirmed)}}, dead: []int{2}, next: accepted(5, 1), want: "out of order"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			j := &tc.job
			j.key, j.created, j.success, j.produced = "k", at(0), cmp.Or(j.success, accept), cmp.Or(j.produced, confirmed)
			for i, d := range j.deliveries {
				d.id = i
			}
			jobs := []*job{j}
			if tc.next != nil {
				tc.next.offset = 1
				jobs = append(jobs, &job{id: 1, key: "k", success: accept, deliveries: ds{tc.next}})
			}
			err := check(jobs, remains{effects: map[int][]int{0: tc.effects}, dead: map[int][]int{0: tc.dead}})
			if tc.want == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, tc.want)
			}
		})
	}
}

func TestCheckRestored(t *testing.T) {
	accepted := job{deliveries: []*delivery{seenAt(1, 1, accept, unknown)}}
	for i, tc := range []struct {
		job    job
		before progress
		ran    bool
		ends   int
		want   string
	}{
		{},
		{before: progress{produced: true}, ran: true},
		{before: progress{produced: true}, ends: 1},
		{job: accepted, before: progress{produced: true}},
		{job: accepted, before: progress{produced: true}, ran: true},
		{job: accepted, before: progress{true, true}, ran: true, want: "delivered again after it was finished"},
		{ran: true, ends: 1, want: "delivered again after it was finished"},
		{job: job{produced: failed}, ran: true, want: "delivered although its transaction failed"},
		{ends: 2, want: "finished twice"},
		{before: progress{produced: true}, want: "lost"},
	} {
		require.Equal(t, tc.want, tc.job.checkRestored(tc.before, tc.ran, tc.ends), "case %d", i)
	}
}
