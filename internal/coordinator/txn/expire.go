package txn

import (
	"maps"
	"slices"
	"time"
)

// abortRetryInterval is the backoff before retrying the abort of a timed-out transaction when no
// producer id could be allocated.
const abortRetryInterval = time.Second

// orphanCheckInterval is how often Log.Orphaned is called for an open transaction.
const orphanCheckInterval = time.Second

// abortTimedOut aborts the open transactions that have timed out or are orphaned, and fences their producers. Aborts
// that do not fit in this cycle wait for the next.
func (cy *cycle) abortTimedOut() {
	for _, id := range slices.Sorted(maps.Keys(cy.open)) {
		t := cy.open[id]
		if cy.Full() {
			break
		}
		// Before its timeout, a transaction is aborted only if its producer is known to have failed. It would otherwise
		// hold up read_committed consumers for the rest of the timeout.
		//
		// The timeout starts again at each new coordinator, and a failure can move the coordinator twice. So the age also
		// comes from the stored start. A wrong clock then only aborts the transaction of a failed producer sooner.
		age := max(t.timeout-t.ends.Sub(cy.now), cy.date.Sub(time.UnixMilli(t.started)))
		orphaned := cy.now.Before(t.ends)
		if orphaned && !cy.log.Orphaned(id, age) {
			continue
		}
		fresh := int64(none)
		if t.exhausted() {
			var err error
			fresh, err = cy.c.newProducerID(cy.ctx, id)
			if err != nil {
				t.ends = cy.now.Add(abortRetryInterval)
				cy.c.opts.Logger.Warn("aborting timed-out transaction failed; retrying", "id", id, "err", err)
				continue
			}
		}
		cy.c.opts.Logger.Warn("transaction timed out; aborting", "id", id, "producer", t.producer.ID, "epoch", t.producer.Epoch,
			"timeout", t.timeout, "partitions", len(t.partitions), "node_failed", orphaned)
		// The abort bumps the epoch, so that the partitions reject late batches of the transaction. As in Kafka, the
		// producer is not replaced, and may continue with the new epoch.
		cy.finish(t, ending{tv2: true, fresh: fresh})
	}
	cy.nextTimeout = time.Time{}
	for _, t := range cy.open {
		cy.checkAgain(t, cy.now)
	}
}

// expireIdle deletes the ids that have been unused for Options.IDExpiration. Deletions that do not
// fit in this cycle wait for the next.
func (cy *cycle) expireIdle() {
	cy.nextCheck = cy.now.Add(checkInterval)
	clock := cy.c.opts.Guard.Read()
	for _, id := range slices.Sorted(maps.Keys(cy.ids)) {
		t := cy.ids[id]
		if t.state == StateOngoing || t.state.preparing() || !clock.Due(t.updated, cy.c.opts.IDExpiration) {
			continue
		}
		if cy.Full() {
			cy.nextCheck = cy.now
			return
		}
		cy.write(id, nil)
	}
}
