package process

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/topic/consume"
	"github.com/leatlog/leat/internal/tx/update"
)

// needsRedo reports whether some records of a chunk that has failed may commit without the others.
func needsRedo(err error) bool {
	return errors.Is(err, storetype.ErrRowChanged) || errors.Is(err, consume.ErrNotAssigned) || errors.Is(err, update.ErrLockLost)
}

// redo reruns fn for the records and commits them in chunks. On another conflict, it retries each
// half of that chunk separately.
func (p *Call) redo(ctx context.Context, held []heldRecord) error {
	switch len(held) {
	case 0:
		return nil
	case 1:
		return p.single(ctx, held[0])
	}
	defer p.endRerun()
	for i, h := range held {
		if !p.mayRerun(h) {
			continue
		}
		if err := p.beginRerun(ctx); err != nil {
			return err
		}
		failed, err := p.call(ctx, &h, func(yield func([]byte) bool) {
			for _, next := range held[i+1:] {
				if !yield(next.Key) {
					return
				}
			}
		})
		mayShare := !failed && err == nil && len(h.jobs) == 0 && p.buf.Fits()
		if mayShare {
			p.held = append(p.held, h)
			if p.rerun.due() || p.buf.NearCountLimit() {
				if err := p.storeAgain(ctx); err != nil {
					return err
				}
			}
			continue
		}
		// The record cannot share a commit. Its writes are discarded, the records before it are committed, and it runs
		// again alone.
		p.undo()
		if err := p.storeAgain(ctx); err != nil {
			return err
		}
		if err := p.single(ctx, h); err != nil {
			return err
		}
	}
	return p.storeAgain(ctx)
}

// mayRerun reports whether the member still owns a record's partition, and no earlier record of that
// partition has been postponed.
func (p *Call) mayRerun(h heldRecord) bool {
	o, _, err := p.member.MarkOf(&h.Record)
	return err == nil && o == h.of && p.abandoned[o.Name()] != o
}

// storeAgain commits the records that redo has rerun.
func (p *Call) storeAgain(ctx context.Context) error {
	if len(p.held) == 0 {
		return p.drop(nil)
	}
	held, start := slices.Clone(p.held), time.Now()
	err := p.drop(p.noteConflict(p.chunk, p.store(p.chunk)))
	p.rerun.commit = time.Since(start)
	p.endRerun()
	if !needsRedo(err) {
		p.rerun.Conflicts = min(p.rerun.Conflicts, 1) // later chunks take turns, but need not back off
		return p.unlessLost(err)
	}
	// One record with a contended row fails its whole chunk. Halving lets the other records commit, and ends with that
	// record alone.
	half := len(held) / 2
	if err := p.redo(ctx, held[:half]); err != nil {
		return err
	}
	return p.redo(ctx, held[half:])
}

// single runs fn for one record until it commits without a conflict. It skips a record whose
// partition the member no longer owns; the new owner will process it.
func (p *Call) single(ctx context.Context, h heldRecord) error {
	defer p.endRerun()
	var nesting update.NestedConflicts
	for ; ; p.endRerun() {
		if err := nesting.Err(); err != nil {
			return newProcessError(&h.Record, err)
		}
		if err := p.beginRerun(ctx); err != nil {
			return err
		}
		if !p.mayRerun(h) {
			return nil
		}
		failed, err := p.call(ctx, &h, nil)
		nesting.Note(p.buf)
		if err != nil {
			if err = p.fail(ctx, h, failed, err); !errors.Is(err, storetype.ErrRowChanged) {
				return err
			}
			continue
		}
		p.held = append(p.held, h)
		if err := p.drop(p.noteConflict(p.chunk, p.store(p.chunk))); !errors.Is(err, storetype.ErrRowChanged) {
			return p.unlessLost(err)
		}
	}
}

// rerun is the state of the reruns since the last new record.
type rerun struct {
	update.Contention
	release func() // ends the turn; nil between reruns
	began   time.Time
	commit  time.Duration // how long the last chunk of reruns took to commit
}

// rerunCommitFactor is the length of a chunk of reruns, in commits. Such chunks do not overlap, and in a
// cluster the first read of each shard takes a round trip, so chunkTime could leave one record in each.
const rerunCommitFactor = 4

// rerunTimeMax limits that length.
const rerunTimeMax = time.Second

// due reports whether the current chunk of reruns should be committed.
func (r *rerun) due() bool {
	return time.Since(r.began) >= min(max(chunkTime, rerunCommitFactor*r.commit), rerunTimeMax)
}

// noteConflict records err, the result of committing a chunk, if it is a conflict. It returns err.
func (p *Call) noteConflict(r *chunk, err error) error {
	if errors.Is(err, storetype.ErrRowChanged) {
		p.env.Counters.Conflicts.Add(1)
		p.rerun.Conflicted(r.rows)
	}
	return err
}

// beginRerun precedes each repeated call. After a conflict it waits for a turn, which then lasts for the
// following calls until endRerun.
func (p *Call) beginRerun(ctx context.Context) (err error) {
	if r := &p.rerun; r.release == nil {
		release := func() {}
		if err = r.BackOff(ctx, p.env.Updates); err == nil && r.Conflicts > 0 {
			release, err = r.TakeTurn(ctx, p.env.Updates)
		}
		if err != nil {
			return err
		}
		r.release, r.began = release, time.Now()
		p.again, p.buf.InTurn = true, r.Conflicts > 0
	}
	p.env.Counters.Retries.Add(1)
	return nil
}

func (p *Call) endRerun() {
	if r := &p.rerun; r.release != nil {
		r.release()
		r.release, r.Run = nil, time.Since(r.began)
		p.again, p.buf.InTurn = false, false
	}
}
