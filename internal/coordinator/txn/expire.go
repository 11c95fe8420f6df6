package txn

import (
	"maps"
	"slices"
	"time"
)

// abortRetryInterval is the backoff before retrying the abort of a timed-out transaction when no
// producer id could be allocated.
const abortRetryInterval = time.Second

// abortTimedOut aborts the open transactions that have timed out and fences their producers. Aborts
// that do not fit in this round wait for the next.
func (r *round) abortTimedOut() {
	for _, id := range slices.Sorted(maps.Keys(r.open)) {
		t := r.open[id]
		if r.Full() {
			break
		}
		if r.now.Before(t.ends) {
			continue
		}
		fresh := int64(none)
		if t.exhausted() {
			var err error
			if fresh, err = r.c.newProducerID(r.ctx); err != nil {
				t.ends = r.now.Add(abortRetryInterval)
				r.c.opts.Logger.Warn("aborting timed-out transaction failed; retrying", "id", id, "err", err)
				continue
			}
		}
		r.c.opts.Logger.Warn("transaction timed out; aborting", "id", id, "producer", t.producer.ID, "epoch", t.producer.Epoch,
			"timeout", t.timeout, "partitions", len(t.partitions))
		r.finish(t, ending{tv2: true, fresh: fresh}) // as in Kafka, the producer may continue
	}
	r.nextTimeout = time.Time{}
	for _, t := range r.open {
		if r.nextTimeout.IsZero() || t.ends.Before(r.nextTimeout) {
			r.nextTimeout = t.ends
		}
	}
}

// expireIdle deletes the ids that have been unused for Options.IDExpiration. Deletions that do not
// fit in this round wait for the next.
func (r *round) expireIdle() {
	r.nextCheck = r.now.Add(checkInterval)
	since := r.date.Add(-r.c.opts.IDExpiration).UnixMilli()
	for _, id := range slices.Sorted(maps.Keys(r.ids)) {
		t := r.ids[id]
		if t.state == StateOngoing || t.state.preparing() || t.updated > since {
			continue
		}
		if r.Full() {
			r.nextCheck = r.now
			return
		}
		r.write(id, nil)
	}
}
