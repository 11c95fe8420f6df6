package leat

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/update"
)

// needsRedo reports whether some records of a round that has failed may commit without the others.
func needsRedo(err error) bool {
	return errors.Is(err, store.ErrRowChanged) || errors.Is(err, ErrNotAssigned) || errors.Is(err, ErrLockLost)
}

// redo reruns fn for the records and commits them in rounds. On another conflict, it retries each
// half of that round separately.
func (p *processing) redo(ctx context.Context, held []heldRecord) error {
	switch len(held) {
	case 0:
		return nil
	case 1:
		return p.single(ctx, held[0])
	}
	defer p.endRerun()
	for _, h := range held {
		if !p.mayRerun(h) {
			continue
		}
		if err := p.beginRerun(ctx); err != nil {
			return err
		}
		if failed, err := p.call(ctx, &h); !failed && err == nil && len(h.jobs) == 0 && p.do.Fits() {
			if p.held = append(p.held, h); p.rerun.due() || p.do.NearReadLimit() {
				if err := p.storeAgain(ctx); err != nil {
					return err
				}
			}
			continue
		}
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
func (p *processing) mayRerun(h heldRecord) bool {
	o, _, err := p.member.do.MarkOf((*produce.Record)(&h.Record))
	return err == nil && o == h.of && p.abandoned[o.Name()] != o
}

// storeAgain commits the records that redo has rerun.
func (p *processing) storeAgain(ctx context.Context) error {
	if len(p.held) == 0 {
		return p.drop(nil)
	}
	held, start := slices.Clone(p.held), time.Now()
	err := p.drop(p.noteConflict(p.round, p.store(p.round)))
	p.rerun.commit = time.Since(start)
	p.endRerun()
	if !needsRedo(err) {
		p.rerun.Conflicts = min(p.rerun.Conflicts, 1) // later rounds take turns, but need not back off
		return p.unlessLost(err)
	}
	half := len(held) / 2
	if err := p.redo(ctx, held[:half]); err != nil {
		return err
	}
	return p.redo(ctx, held[half:])
}

// single runs fn for one record until it commits without a conflict. It skips a record whose
// partition the member no longer owns; the new owner will process it.
func (p *processing) single(ctx context.Context, h heldRecord) error {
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
		failed, err := p.call(ctx, &h)
		nesting.Note(p.do)
		if err != nil {
			if err = p.fail(ctx, h, failed, err); !errors.Is(err, store.ErrRowChanged) {
				return err
			}
			continue
		}
		p.held = append(p.held, h)
		if err := p.drop(p.noteConflict(p.round, p.store(p.round))); !errors.Is(err, store.ErrRowChanged) {
			return p.unlessLost(err)
		}
	}
}

// rerun is the state of the reruns since the last new record.
type rerun struct {
	update.Contention
	release func() // ends the turn; nil between reruns
	began   time.Time
	commit  time.Duration // how long the last round of reruns took to commit
}

// rerunCommitFactor is the length of a round of reruns, in commits. Such rounds do not overlap, and in a
// cluster the first read of each shard takes a round trip, so roundTime could leave one record in each.
const rerunCommitFactor = 4

// rerunTimeMax limits that length.
const rerunTimeMax = time.Second

// due reports whether the current round of reruns should be committed.
func (r *rerun) due() bool {
	return time.Since(r.began) >= min(max(roundTime, rerunCommitFactor*r.commit), rerunTimeMax)
}

// noteConflict records err, the result of committing a round, if it is a conflict. It returns err.
func (p *processing) noteConflict(r *round, err error) error {
	if errors.Is(err, store.ErrRowChanged) {
		p.log.metrics.process.Conflicts.Add(1)
		p.rerun.Conflicted(r.rows)
	}
	return err
}

// beginRerun precedes each repeated call. After a conflict it waits for a turn, which then lasts for the
// following calls until endRerun.
func (p *processing) beginRerun(ctx context.Context) (err error) {
	if r := &p.rerun; r.release == nil {
		release := func() {}
		if err = r.BackOff(ctx, p.log.updates); err == nil && r.Conflicts > 0 {
			release, err = r.TakeTurn(ctx, p.log.updates)
		}
		if err != nil {
			return err
		}
		r.release, r.began = release, time.Now()
		p.again, p.do.InTurn = true, r.Conflicts > 0
	}
	p.log.metrics.process.Retries.Add(1)
	return nil
}

func (p *processing) endRerun() {
	if r := &p.rerun; r.release != nil {
		r.release()
		r.release, r.Run = nil, time.Since(r.began)
		p.again, p.do.InTurn = false, false
	}
}
