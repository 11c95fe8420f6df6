package txn

import (
	"maps"
	"slices"
	"time"
)

// abortRetryInterval is the time before a transaction that timed out is tried again, after there was
// no producer id to go on with.
const abortRetryInterval = time.Second

// abortOverdue aborts the open transactions whose timeout has run out, and fences their producers.
// What does not fit into one round waits for the next.
func (r *round) abortOverdue() {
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
				r.c.opts.Logger.Warn("a transaction that timed out cannot be aborted yet", "id", id, "err", err)
				continue
			}
		}
		r.c.opts.Logger.Warn("transaction timed out and is aborted", "id", id, "producer", t.producer.ID, "epoch", t.producer.Epoch,
			"timeout", t.timeout, "partitions", len(t.partitions))
		r.finish(t, ending{tv2: true, fresh: fresh}) // it may go on, as with Kafka
	}
	r.nextTimeout = time.Time{}
	for _, t := range r.open {
		if r.nextTimeout.IsZero() || t.ends.Before(r.nextTimeout) {
			r.nextTimeout = t.ends
		}
	}
}

// forgetIdle removes the ids that nobody has used for long. What does not fit into one round waits
// for the next.
func (r *round) forgetIdle() {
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
