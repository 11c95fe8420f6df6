package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/member"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/turn"
	"github.com/leatlog/leat/internal/txbuf"
	"github.com/leatlog/leat/internal/update"
)

// round is a group of records that commit together. It reads one snapshot of all tables, overlaid
// with the previous round's writes.
type round struct {
	do    *txbuf.Buffer // covers the current record and the held ones
	held  []heldRecord
	since time.Time     // when the call for the first record began
	done  chan struct{} // closed when the commit has finished and err is set
	err   error
	rows  turn.Claim // what the round had read and written when it conflicted

	start   txbuf.Savepoint // where the latest call began
	largest int             // the most bytes that one call has added

	// The result of commitOverdue.
	partial  bool  // do has records that are stored
	rejected error // the held records have failed to commit
}

type heldRecord struct {
	Record
	of   *member.Partition
	mark member.Mark
	// jobs are those that fn has acknowledged. Such a record ends its round, so that a later Tx.Ack of the
	// same job fails.
	jobs []update.Job
}

// A round is committed after roundTime if no other round is committing. Otherwise it grows until it is
// near a limit of one commit, but to at least roundBytes: in a cluster, a commit takes several round trips
// whatever its size.
const (
	roundBytes = 512 << 10
	roundTime  = 5 * time.Millisecond
)

// hold adds a record to the current round, and starts the round's commit if it is due.
func (p *processing) hold(ctx context.Context, h heldRecord) error {
	p.held, p.largest = append(p.held, h), max(p.largest, p.do.BytesSince(&p.start))
	switch {
	case p.member.do.ReconcilePending() || len(h.jobs) > 0 || p.partial || p.rejected != nil:
		return p.flush(ctx)
	case p.do.Bytes() >= roundBytes && p.do.NearSizeLimit(p.largest), p.do.NearReadLimit(),
		p.storing.stored() && p.log.cfg.Clock.Now().Sub(p.since) >= roundTime:
		return p.startCommit(ctx)
	}
	return nil
}

// stored reports whether the round's commit has finished. r may be nil.
func (r *round) stored() bool {
	if r == nil {
		return true
	}
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// startCommit waits for the previous round, starts committing the current one, and begins the next.
func (p *processing) startCommit(ctx context.Context) error {
	if err := p.awaitCommit(ctx); err != nil || len(p.held) == 0 {
		return err
	}
	r := p.round
	r.done = make(chan struct{})
	p.storing = r
	go func() {
		defer close(r.done)
		p.log.labels.Set(goroutine.Append)
		r.err = p.store(r)
	}()
	p.turn = (p.turn + 1) % len(p.rounds)
	p.round = &p.rounds[p.turn]
	p.reset()
	if p.ranges {
		return p.awaitCommit(ctx)
	}
	p.do.Behind = r.do
	return nil
}

// awaitCommit waits for the committing round. On a conflict, it reruns fn for that round's records
// and for the held ones.
func (p *processing) awaitCommit(ctx context.Context) error {
	r := p.storing
	if r == nil {
		return nil
	}
	<-r.done
	p.storing = nil
	if r.err == nil {
		return nil
	}
	held := slices.Concat(r.held, p.held)
	if err := p.drop(nil); err != nil {
		return err
	}
	if !needsRedo(p.noteConflict(r, r.err)) {
		return p.unlessLost(r.err)
	}
	return p.redo(ctx, held)
}

// flush commits all held records.
func (p *processing) flush(ctx context.Context) error {
	if err := p.startCommit(ctx); err != nil {
		return err
	}
	if err := p.awaitCommit(ctx); err != nil {
		return err
	}
	return p.drop(nil)
}

// drop discards the held records and any later writes. If err is not nil, drop returns it only once
// the rows that may have caused it are durable.
func (p *processing) drop(err error) error {
	err = cmp.Or(err, p.log.mapError(p.do.EndReads(err != nil)))
	p.reset()
	return err
}

// reset empties the current round.
func (p *processing) reset() {
	p.do.Reset()
	clear(p.held)
	p.held = p.held[:0]
	p.start, p.largest, p.partial, p.rejected = txbuf.Savepoint{}, 0, false, nil
}

// store commits a round atomically.
func (p *processing) store(r *round) error {
	err := r.rejected
	if err == nil {
		err = p.storeRecords(r.do, r.held)
	}
	if errors.Is(err, store.ErrRowChanged) {
		r.rows = r.do.Claim()
	}
	return cmp.Or(err, p.log.mapError(r.do.EndReads(err != nil)))
}

// storeRecords commits the writes of do with the offsets and jobs of held.
func (p *processing) storeRecords(do *txbuf.Buffer, held []heldRecord) error {
	marks := make(map[*member.Partition]member.Mark)
	var jobs []update.Job
	for i := range held {
		marks[held[i].of], jobs = held[i].mark, append(jobs, held[i].jobs...)
	}
	if do.HasRead() { // otherwise no rerun is expected
		if err := p.log.updates.CheckTurn(do); err != nil {
			return err
		}
	}
	return p.log.updates.Commit(do, jobs, func(batches []*engine.Append, seen engine.Seen) error {
		seen.CallerRetries = do.InTurn // Commit would queue behind that turn
		return p.commitWithGrace(batches, seen, marks)
	})
}

// commit is the commit function of p.steps.
func (p *processing) commit(batches []*engine.Append, seen engine.Seen, marks map[*member.Partition]member.Mark) error {
	p.log.labels.Set(goroutine.Append)
	return p.commitWithGrace(batches, seen, marks)
}

// errCommitAbandoned is returned when a stopped Process gives up waiting for a commit.
var errCommitAbandoned = fmt.Errorf("leat: commit abandoned %v after Process was stopped", member.RequestTimeout)

// commitWithGrace commits processed records. Once Process is stopped, it waits for at most
// member.RequestTimeout.
func (p *processing) commitWithGrace(batches []*engine.Append, seen engine.Seen, marks map[*member.Partition]member.Mark) error {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	grace := time.AfterFunc(math.MaxInt64, cancel)
	defer grace.Stop()
	defer context.AfterFunc(p.stopping, func() { grace.Reset(member.RequestTimeout) })()
	defer p.reportIfStalled()()
	err := public(p.member.do.CommitWith(ctx, batches, seen, marks))
	if err == nil {
		p.log.metrics.process.Commits.Add(1)
	} else if ctx.Err() != nil {
		return fmt.Errorf("%w: %w", errCommitAbandoned, err)
	}
	return err
}

// reportIfStalled logs and counts a commit that takes longer than member.RequestTimeout. It may then wait for
// minutes while the member's heartbeats succeed. The caller must call done when the commit has ended.
func (p *processing) reportIfStalled() (done func()) {
	l, start, reported := p.log, time.Now(), make(chan struct{})
	timer := time.AfterFunc(member.RequestTimeout, func() {
		defer close(reported)
		l.metrics.stalledCommits.Add(1)
		l.cfg.Logger.Warn("commit of Process is stalled", "group", p.member.Group(), "member", p.member.MemberID(), "waited", member.RequestTimeout)
	})
	return func() {
		if !timer.Stop() {
			<-reported
			l.cfg.Logger.Info("stalled commit of Process has ended", "group", p.member.Group(), "member", p.member.MemberID(), "lasted", time.Since(start).Round(time.Millisecond))
		}
	}
}
