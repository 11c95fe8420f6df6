package process

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base/goroutine"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/group/member"
	"github.com/leatlog/leat/internal/tx/turn"
	"github.com/leatlog/leat/internal/tx/txbuf"
	"github.com/leatlog/leat/internal/tx/update"
)

// chunk is a group of records that commit together. It reads one snapshot of all tables, overlaid
// with the previous chunk's writes.
type chunk struct {
	buf   *txbuf.Buffer // covers the current record and the held ones
	held  []heldRecord
	since time.Time     // when the call for the first record began
	done  chan struct{} // closed when the commit has finished and err is set
	err   error
	rows  turn.Claim // what the chunk had read and written when it conflicted

	start   txbuf.Savepoint // where the latest call began
	largest int             // the most bytes that one call has added

	// The result of commitOverdue.
	partial  bool  // buf has records that are stored
	rejected error // the held records have failed to commit
}

type heldRecord struct {
	engine.Record
	of   *member.Partition
	mark member.Mark
	// jobs are those that fn has acknowledged. Such a record ends its chunk, so that a later Tx.Ack of the
	// same job fails.
	jobs []update.Job
}

// A chunk is committed after chunkTime if no other chunk is committing. Otherwise it grows until it is
// near a limit of one commit, but to at least chunkBytes: in a cluster, a commit takes at least one Raft round
// whatever its size.
const (
	chunkBytes = 512 << 10
	chunkTime  = 5 * time.Millisecond
)

// hold adds a record to the current chunk, and starts the chunk's commit if it is due.
func (p *Call) hold(ctx context.Context, h heldRecord) error {
	p.held, p.largest = append(p.held, h), max(p.largest, p.buf.BytesSince(&p.start))
	switch {
	case p.member.ReconcilePending() || len(h.jobs) > 0 || p.partial || p.rejected != nil:
		return p.flush(ctx)
	case p.buf.Bytes() >= chunkBytes && p.buf.NearSizeLimit(p.largest), p.buf.NearCountLimit(),
		p.storing.stored() && p.env.Member.Clock.Now().Sub(p.since) >= chunkTime:
		return p.startCommit(ctx)
	}
	return nil
}

// stored reports whether the chunk's commit has finished. r may be nil.
func (r *chunk) stored() bool {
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

// startCommit waits for the previous chunk, starts committing the current one, and begins the next.
func (p *Call) startCommit(ctx context.Context) error {
	if err := p.awaitCommit(ctx); err != nil || len(p.held) == 0 {
		return err
	}
	r := p.chunk
	r.done = make(chan struct{})
	p.storing = r
	go func() {
		defer close(r.done)
		p.env.Member.Labels.Set(goroutine.Append)
		r.err = p.store(r)
	}()
	p.chunkAt = (p.chunkAt + 1) % len(p.chunks)
	p.chunk = &p.chunks[p.chunkAt]
	p.reset()
	if p.ranges {
		return p.awaitCommit(ctx)
	}
	p.buf.Behind = r.buf
	return nil
}

// awaitCommit waits for the committing chunk. On a conflict, it reruns fn for that chunk's records
// and for the held ones.
func (p *Call) awaitCommit(ctx context.Context) error {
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
func (p *Call) flush(ctx context.Context) error {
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
func (p *Call) drop(err error) error {
	err = cmp.Or(err, engine.MapError(p.buf.EndReads(err != nil)))
	p.reset()
	return err
}

// reset empties the current chunk.
func (p *Call) reset() {
	p.buf.Reset()
	clear(p.held)
	p.held = p.held[:0]
	p.start, p.largest, p.partial, p.rejected = txbuf.Savepoint{}, 0, false, nil
}

// store commits a chunk atomically.
func (p *Call) store(r *chunk) error {
	err := r.rejected
	if err == nil {
		err = p.storeRecords(r.buf, r.held)
	}
	if errors.Is(err, storetype.ErrRowChanged) {
		r.rows = r.buf.Claim()
	}
	return cmp.Or(err, engine.MapError(r.buf.EndReads(err != nil)))
}

// storeRecords commits the writes of buf with the offsets and jobs of held.
func (p *Call) storeRecords(buf *txbuf.Buffer, held []heldRecord) error {
	marks := make(map[*member.Partition]member.Mark)
	var jobs []update.Job
	for i := range held {
		marks[held[i].of], jobs = held[i].mark, append(jobs, held[i].jobs...)
	}
	if buf.HasRead() { // otherwise no rerun is expected
		if err := p.env.Updates.CheckTurn(buf); err != nil {
			return err
		}
	}
	return p.env.Updates.Commit(buf, jobs, func(batches []*engine.Append, seen engine.Seen) error {
		seen.CallerRetries = buf.InTurn // Commit would queue behind that turn
		return p.commitWithGrace(batches, seen, marks)
	})
}

// commit is the commit function of p.stream.
func (p *Call) commit(batches []*engine.Append, seen engine.Seen, marks map[*member.Partition]member.Mark) error {
	p.env.Member.Labels.Set(goroutine.Append)
	return p.commitWithGrace(batches, seen, marks)
}

// errCommitAbandoned is returned when a stopped Process gives up waiting for a commit.
var errCommitAbandoned = errors.New("leat: commit abandoned after Process was stopped")

// commitWithGrace commits processed records. Once Process is stopped, it waits for at most
// member.RequestTimeout.
func (p *Call) commitWithGrace(batches []*engine.Append, seen engine.Seen, marks map[*member.Partition]member.Mark) error {
	ctx, cancel := context.WithCancel(p.serverGone)
	defer cancel()
	grace := time.AfterFunc(math.MaxInt64, cancel)
	defer grace.Stop()
	defer context.AfterFunc(p.stopping, func() { grace.Reset(member.RequestTimeout) })()
	defer p.reportIfStalled()()
	err := p.env.Updates.NoteAbandoned(batches, p.member.CommitWith(ctx, batches, seen, marks))
	if err == nil {
		p.env.Counters.Commits.Add(1)
	} else if ctx.Err() != nil {
		return fmt.Errorf("%w: %w", errCommitAbandoned, err)
	}
	return err
}

// reportIfStalled logs and counts a commit that takes longer than member.RequestTimeout. It may then wait for
// minutes while the member's heartbeats succeed. The caller must call done when the commit has ended.
func (p *Call) reportIfStalled() (done func()) {
	start, reported := time.Now(), make(chan struct{})
	timer := time.AfterFunc(member.RequestTimeout, func() {
		defer close(reported)
		p.env.Counters.StalledCommits.Add(1)
		p.env.Member.Logger.Warn("commit of Process is stalled", "group", p.member.Group(), "member", p.member.ID(), "waited", member.RequestTimeout)
	})
	return func() {
		if !timer.Stop() {
			<-reported
			p.env.Member.Logger.Info("stalled commit of Process has ended", "group", p.member.Group(), "member", p.member.ID(), "lasted", time.Since(start).Round(time.Millisecond))
		}
	}
}
