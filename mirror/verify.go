package mirror

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// A log that is restored from a backup keeps its topic ids, and gives the offsets of the lost records to others. So a
// checkpoint is verified against both logs when a cursor resumes, and after each new connection that carries records.

const (
	// parallelMax bounds the partitions that are verified at a time. Each holds one batch.
	parallelMax = 8
	// verifyAttempts is how often a reachable target is verified before acknowledged records are given up, and repeated.
	verifyAttempts = 3
	// recheckTargets reads a whole batch of each partition from Kafka. It then waits recheckByteTime for each byte of the
	// average one, within these bounds.
	recheckByteTime                        = 5 * time.Second
	recheckIntervalMin, recheckIntervalMax = time.Hour, 7 * 24 * time.Hour
)

var errSourceChanged = errors.New("source no longer has the last copied record")

// checksum distinguishes a record from one that takes its offset after a restore.
func checksum(r *recordbatch.Record) uint32 { return wire.Checksum(r.Timestamp, r.Key, r.Value) }

// findInSource looks for the last record of a checkpoint in the source's current log.
func (c *copier) findInSource(ctx context.Context, cur *cursor, at mirrorstate.Checkpoint) (finding, error) {
	if at.Source != cur.route.source.id {
		return absent, nil
	}
	p := c.source.probe(cur.route.source, cur.Partition)
	return p.find(ctx, &cur.sourceProof, at.Next, at.Read-1, int64(at.Millis)<<32|int64(at.Sum), func(r *recordbatch.Record) bool {
		return at.Names(checksum(r), uint32(r.Timestamp))
	})
}

// verifySource returns errSourceChanged if a running cursor's state does not belong to the source's current log.
func (c *copier) verifySource(ctx context.Context, cur *cursor) error {
	found, err := c.findInSource(ctx, cur, cur.state.Checkpoint)
	if found == removed { // a restore also takes the group back
		commit := c.source.committed(ctx, c.member.group, []base.TopicPartition{cur.TopicPartition})[cur.TopicPartition]
		err = commit.err
		if mirrorstate.Decode(commit.offset, commit.metadata).Compare(cur.state.Checkpoint) < 0 {
			found = absent
		}
	}
	if err == nil && found == absent {
		return c.source.partitionError(cur.route.source, cur.Partition, errSourceChanged)
	}
	return err
}

// verifyTarget returns ErrTargetChanged if the target lacks the last copy of a checkpoint. Without the read ACL, it
// checks only the end offset.
func (c *copier) verifyTarget(ctx context.Context, cur *cursor, at mirrorstate.Checkpoint) error {
	target := cur.route.target
	if at.Target == "" {
		return nil
	}
	if at.Target != target.id {
		return c.targetChanged(target.name, fmt.Sprintf("its id was %s and is now %s", at.Target, target.id))
	}
	found, err := c.target.findCopy(ctx, target, at, &cur.targetProof)
	switch {
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return nil
	case err != nil || found != absent:
		return err
	}
	return c.stopAt(cur, at)
}

// stopAt returns ErrTargetChanged for a checkpoint whose last copy is lost. The stop is stored, because other producers or
// retention can remove the evidence.
func (c *copier) stopAt(cur *cursor, at mirrorstate.Checkpoint) error {
	cur.state.Stopped, cur.stopChecked = lacksCopy(at), true
	c.tracker.updatePartition(cur.TopicPartition, func(p *partitionView) { p.state.Stopped = cur.state.Stopped })
	return c.targetChanged(cur.route.target.name, cur.state.Stopped)
}

// recheckTargets verifies the running cursors if a survey has needed a new connection. Those without new records would
// otherwise miss a restore, once other producers have filled the partition again.
func (c *copier) recheckTargets(ctx context.Context) {
	if c.recheckDials == c.target.admin.dials.Load() || time.Now().Before(c.recheckAt) {
		return
	}
	running := slices.DeleteFunc(slices.Clone(c.cursors), func(cur *cursor) bool { return !cur.running })
	before := c.target.admin.lookupBytes.Load()
	c.failWhere(running, func(cur *cursor) error { return c.verifyTarget(ctx, cur, cur.state.Checkpoint) })
	average := (c.target.admin.lookupBytes.Load() - before) / int64(max(len(running), 1))
	interval := min(max(time.Duration(average)*recheckByteTime, recheckIntervalMin), recheckIntervalMax)
	c.recheckDials, c.recheckAt = c.target.admin.dials.Load(), time.Now().Add(interval)
}

func lacksCopy(at mirrorstate.Checkpoint) string {
	return fmt.Sprintf("partition %d lacks the copy at offset %d", at.To, at.End-1)
}

// findCopy looks for the last copy of a checkpoint in a target topic.
func (c *cluster) findCopy(ctx context.Context, target *topic, at mirrorstate.Checkpoint, known *proof) (finding, error) {
	if at.Target != target.id {
		return absent, nil
	}
	return c.probe(target, at.To).find(ctx, known, at.End, at.End-1, at.Origin, func(r *recordbatch.Record) bool {
		origin, ok := originOf(r, originPrefix(at.Source, at.Partition))
		return ok && origin == at.Origin
	})
}

// verifyStop returns ErrTargetChanged for a stopped cursor. It lifts the stop if the target has the copy, because it was
// then the mirror of a clone that has missed it.
func (c *copier) verifyStop(ctx context.Context, cur *cursor) error {
	if s := &cur.state; !cur.stopChecked && s.Stopped == lacksCopy(s.Checkpoint) {
		found, err := c.target.findCopy(ctx, cur.route.target, s.Checkpoint, new(proof))
		cur.stopChecked = err == nil || needsOperator(err)
		if found == present {
			s.Stopped = ""
		}
	}
	if cur.state.Stopped != "" {
		return c.targetChanged(cur.route.target.name, cur.state.Stopped)
	}
	return nil
}

// verifyQueue fails the cursors whose chunks have failed, all at once, so that one survey resumes them. It verifies those
// whose chunks have come over a new connection, and fails them if they do not fit.
func (c *copier) verifyQueue(ctx context.Context) {
	var unverified []*cursor
	for _, ch := range c.queue {
		switch cur := ch.cursor; {
		case ch.isVoid():
		case ch.failed != nil:
			c.fail(cur, ch.failed)
		case ch.dials > cur.sourceDials:
			cur.sourceDials, unverified = ch.dials, append(unverified, cur)
		}
	}
	c.failWhere(unverified, func(cur *cursor) error { return c.verifySource(ctx, cur) })
}

var errUnbounded = errors.New("the group has gone back, or cannot be read")

// raiseBounds commits a State.Bound that allows the chunks of the queue. After a crash, the target's checkpoint is one
// transaction ahead of the source group, but so it is for a source that was cloned or restored at that point.
func (c *copier) raiseBounds(ctx context.Context) {
	var raised []*cursor
	for _, ch := range c.queue {
		if cur := ch.cursor; !ch.isVoid() && !cur.state.Allows(ch.end) {
			cur.state.Bound, raised = max(ch.end, ch.data.HighWatermark)+1, append(raised, cur)
			c.tracker.updatePartition(cur.TopicPartition, func(p *partitionView) { p.state.Bound = cur.state.Bound })
		}
	}
	if len(raised) == 0 {
		return
	}
	c.commit(ctx)
	for _, cur := range raised {
		var saved int64
		c.tracker.updatePartition(cur.TopicPartition, func(p *partitionView) { saved = p.saved.Bound })
		if cur.running && saved != cur.state.Bound {
			c.fail(cur, c.source.groupError(c.member.group, errUnbounded))
		}
	}
}

// verifyTargets verifies the cursors whose records may have gone over a new connection, and fails those that do not fit.
// It must precede their next states, which would hide a loss. With exactly-once it follows the commit, which it could
// delay past the transaction's timeout; a restored target usually rejects that producer.
func (c *copier) verifyTargets(ctx context.Context, done *progress) {
	dials := c.producer.dials.Load()
	var unverified []*cursor
	for cur, counts := range done.counts {
		if counts.reused { // without the read ACL, these copies would hide that the partition was shorter
			c.fail(cur, c.stopAt(cur, cur.state.Checkpoint))
		} else if cur.targetDials != dials && counts.Records > 0 {
			unverified = append(unverified, cur)
		}
	}
	for attempt := 1; len(unverified) > 0; attempt++ {
		if attempt > 1 {
			c.awaitTarget(ctx)
		}
		var again []*cursor
		for i, err := range inParallel(unverified, func(cur *cursor) error { return c.verifyTarget(ctx, cur, cur.state.Checkpoint) }) {
			switch cur := unverified[i]; {
			case err == nil:
				cur.targetDials = dials
			case attempt < verifyAttempts && !errors.Is(err, ErrTargetChanged):
				again = append(again, cur)
			default:
				c.fail(cur, err)
			}
		}
		unverified = again
	}
}

// awaitTarget waits until the target responds or ctx ends, and reports the outage meanwhile.
func (c *copier) awaitTarget(ctx context.Context) {
	defer c.tracker.report(targetFault, nil)
	for pause := base.NewBackoff(base.SystemClock{}, retryMin, pingInterval); ; {
		err := c.target.admin.bounded(ctx, c.target.admin.Ping)
		if err == nil || pause.Wait(ctx, nil) != nil {
			return
		}
		c.tracker.report(targetFault, fmt.Errorf("target: %w", err))
	}
}

// failWhere calls check for cursors in parallel, and fails those for which it returns an error.
func (c *copier) failWhere(cursors []*cursor, check func(*cursor) error) {
	for i, err := range inParallel(cursors, check) {
		if err != nil {
			c.fail(cursors[i], err)
		}
	}
}

// inParallel returns the results of f for all items, and calls it for up to parallelMax at a time.
func inParallel[T any](items []T, f func(T) error) []error {
	errs := make([]error, len(items))
	var running errgroup.Group
	running.SetLimit(parallelMax)
	for i, item := range items {
		running.Go(func() error {
			errs[i] = f(item)
			return nil
		})
	}
	_ = running.Wait() // errs has the errors
	return errs
}
