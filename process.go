package leat

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/goroutine"
	"github.com/leatlog/leat/internal/produce"
	"github.com/leatlog/leat/internal/store"
)

// Process joins a group and calls fn for each record of its topics, one after the other. What fn did
// with tx and the record's offset are one commit, as with Update: each record has its outcome once,
// whatever crashes or joins the group. Many records share a commit; fn runs for the next ones
// meanwhile, so what it does is durable a moment after it returned.
//
// Functions that read rows of tables see those that were put for the records before. If others have changed a
// row meanwhile, the function runs again, as in Update; until then it may have seen some of what they changed
// together, and not all.
//
// It ends with ctx, whose error it returns, or with the first error of fn: that undoes what fn did
// for the record, which comes again when somebody processes the group's topics again. What was
// processed before is stored when Process returns, but for what a changed row has undone when ctx had ended:
// those records come again, too. It also ends with an error of ConsumerGroup.Poll,
// but goes on after a *MemberLostError: records that were not stored come again. Only if fn took longer
// than WithMaxPollInterval it ends with that, since fn would be too slow again.
//
// The options are those of JoinGroup, but WithAutoCommit does nothing. Topics that do not exist are
// waited for. In a callback or a hook Process returns ErrInCallback.
func (l *Log) Process(ctx context.Context, group string, topics []string, fn func(tx *Tx, r Record) error, opts ...GroupOption) error {
	if err := l.callouts.Refuse(nil); err != nil {
		return err
	}
	if err := l.begin(ctx); err != nil {
		return err
	}
	defer l.end()
	if fn == nil {
		return errNoFunction // now, and not when the first record comes
	}
	if err := l.engine.Commits(ctx); err != nil {
		return err
	}
	p := &processing{log: l, fn: fn}
	p.steps = produce.NewSteps(&l.updates, p.commit)
	for i := range p.rounds {
		do := l.updates.New()
		do.BeforeReads = p.steps.Settle
		do.View = func() (engine.Rows, error) { return l.engine.Rows(ctx, p.again) }
		p.rounds[i].do = do
	}
	p.round = &p.rounds[0]
	var err error
	if p.member, err = l.JoinGroup(ctx, group, topics, append(slices.Clone(opts), groupOption(p.configure))...); err != nil {
		return err
	}
	return p.run(ctx)
}

// processing is a Process under way.
type processing struct {
	log    *Log
	fn     func(tx *Tx, r Record) error
	member *ConsumerGroup
	steps  *produce.Steps[*ownedPartition, mark] // of records that have read no rows

	// Records whose function reads rows are done in rounds. While one is stored the next one is under way, and
	// sees what that has put.
	*round
	storing *round // or nil
	// rounds are used in turn. There are three, since what is stored depends on the one before.
	rounds [3]round
	turn   int

	again  bool  // what was read before has changed
	ranges bool  // fn reads ranges, which shows no round that is being stored: one waits for the other
	err    error // of an update that was stored when partitions had to be given up
}

// round is what is stored by one commit. It has seen all tables at one moment, but for what the round before
// has put.
type round struct {
	do    *produce.Update // of the record that fn is called for, and of those before it that are held
	held  []heldRecord
	since time.Time     // when the first one came
	done  chan struct{} // closed when it is stored, or err says why not
	err   error
}

type heldRecord struct {
	Record
	of *ownedPartition
	mark
}

// When a round is stored: with so many bytes, or after this time, if none is under way.
const (
	roundBytes = 512 << 10
	roundTime  = 5 * time.Millisecond
)

// run calls fn until something ends it.
func (p *processing) run(ctx context.Context) (err error) {
	defer func() { err = p.end(ctx, err) }()
	defer p.log.callouts.Enter(p)()
	for r, err := range p.member.Records(ctx) {
		if errors.Is(err, ErrMaxPollInterval) { // or the record would come again, and so on forever
			return fmt.Errorf("the function given to Process took too long: %w", err)
		}
		if errors.Is(err, ErrMemberLost) {
			p.steps.Forget()
			if p.storing != nil {
				<-p.storing.done // if it is not stored, its records come again
				p.storing = nil
			}
			if err := p.drop(nil); err != nil {
				return err
			}
			continue
		}
		if err == nil {
			err = p.step(ctx, r)
		}
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// configure is the last option of the member.
func (p *processing) configure(c *groupConfig) {
	told := c.onRevoked
	c.autoCommit = 0
	c.consumer.beforeWait = p.flush
	c.onRevoked = func(ctx context.Context, tps []TopicPartition) {
		_ = p.steps.Settle() // the next step tells the error, or end
		p.err = cmp.Or(p.err, p.flush(ctx))
		if told != nil {
			told(ctx, tps)
		}
	}
}

// step calls fn for a record, and has what it did stored soon: by steps, or if it has read rows with its round.
func (p *processing) step(ctx context.Context, r Record) error {
	o, m, err := p.member.markOf(&r)
	if err == nil {
		err = cmp.Or(p.err, p.steps.Err())
	}
	if err != nil {
		return p.unlessLost(err)
	}
	before := p.do.Len()
	failed, err := p.call(ctx, r)
	others := len(p.held) > 0 || p.storing != nil
	if others && (failed || err != nil || !p.do.Fits()) {
		// It may be for what is held: that takes room, and may have to be done again with other rows.
		p.ranges = p.ranges || p.do.WantsRange()
		p.do.Undo(before)
		if err := p.flush(ctx); err != nil {
			return err
		}
		return p.single(ctx, heldRecord{r, o, m})
	}
	if err == nil && (others || p.do.HasRead()) {
		return p.hold(ctx, heldRecord{r, o, m})
	}
	if err != nil {
		if err = p.log.unlessChanged(ctx, p.do, failed, err); errors.Is(err, store.ErrRowChanged) {
			if err := p.drop(nil); err != nil {
				return err
			}
			return p.single(ctx, heldRecord{r, o, m})
		}
		return p.drop(err)
	}
	return p.drop(p.unlessLost(public(p.steps.Add(p.do, o, m))))
}

// call calls fn, and reports whether its Tx has returned an error to it.
func (p *processing) call(ctx context.Context, r Record) (failed bool, err error) {
	tx := &Tx{log: p.log, ctx: ctx, do: p.do, member: p.member}
	err = tx.run("Process", func() error { return p.fn(tx, r) })
	if e := p.steps.Err(); err != nil && e != nil && errors.Is(err, e) { // which tx.Get has returned
		err = p.unlessLost(e)
	}
	return tx.failed, err
}

// hold adds a record to the round, and has that stored if it is time.
func (p *processing) hold(ctx context.Context, h heldRecord) error {
	now := p.log.cfg.Clock.Now()
	if p.held = append(p.held, h); len(p.held) == 1 {
		p.since = now
	}
	switch {
	case p.member.pending.Load():
		return p.flush(ctx)
	case p.do.Bytes() >= roundBytes || now.Sub(p.since) >= roundTime && p.storing.stored():
		return p.launch(ctx)
	}
	return nil
}

// stored reports whether a round is over. r may be nil.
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

// launch has the round stored once the one before is, and begins the next one.
func (p *processing) launch(ctx context.Context) error {
	if err := p.land(ctx); err != nil || len(p.held) == 0 {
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
		return p.land(ctx)
	}
	p.do.Behind = r.do
	return nil
}

// land returns when the round that is being stored is. If rows have changed that it has read, fn is called
// again for its records, and for those that are held.
func (p *processing) land(ctx context.Context) error {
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
	if !errors.Is(r.err, store.ErrRowChanged) && !errors.Is(r.err, ErrNotAssigned) {
		return p.unlessLost(r.err)
	}
	return p.redo(ctx, held)
}

// flush stores all that is held.
func (p *processing) flush(ctx context.Context) error {
	if err := p.launch(ctx); err != nil {
		return err
	}
	if err := p.land(ctx); err != nil {
		return err
	}
	return p.drop(nil)
}

// redo calls fn again for records, and stores what it does: by one commit, or if rows have changed again by one
// for each half.
func (p *processing) redo(ctx context.Context, held []heldRecord) error {
	switch len(held) {
	case 0:
		return nil
	case 1:
		return p.single(ctx, held[0])
	}
	if err := p.log.engine.Yield(ctx, 1); err != nil {
		return err
	}
	defer func() { p.again = false }()
	for _, h := range held {
		if o, _, err := p.member.markOf(&h.Record); err != nil || o != h.of {
			continue
		}
		p.again = true
		before := p.do.Len()
		if failed, err := p.call(ctx, h.Record); !failed && err == nil && p.do.Fits() {
			p.held = append(p.held, h)
			continue
		}
		p.do.Undo(before)
		if err := p.storeAgain(ctx); err != nil {
			return err
		}
		if err := p.single(ctx, h); err != nil {
			return err
		}
	}
	return p.storeAgain(ctx)
}

// storeAgain stores what redo has done.
func (p *processing) storeAgain(ctx context.Context) error {
	if len(p.held) == 0 {
		return p.drop(nil)
	}
	held := slices.Clone(p.held)
	err := p.drop(p.store(p.round))
	if !errors.Is(err, store.ErrRowChanged) && !errors.Is(err, ErrNotAssigned) {
		return p.unlessLost(err)
	}
	half := len(held) / 2
	if err := p.redo(ctx, held[:half]); err != nil {
		return err
	}
	return p.redo(ctx, held[half:])
}

// single calls fn for a record until what it has read has not changed when it is stored. It leaves out a
// record whose partition the member has given up: somebody else gets it.
func (p *processing) single(ctx context.Context, h heldRecord) error {
	defer func() { p.again = false }()
	for tries := 1; p.log.engine.Yield(ctx, tries) == nil; tries++ {
		p.again = true
		if o, _, err := p.member.markOf(&h.Record); err != nil || o != h.of {
			return nil
		}
		if failed, err := p.call(ctx, h.Record); err != nil {
			if err = p.log.unlessChanged(ctx, p.do, failed, err); !errors.Is(err, store.ErrRowChanged) {
				return p.drop(err)
			}
			if err := p.drop(nil); err != nil {
				return err
			}
			continue
		}
		p.held = append(p.held, h)
		if err := p.drop(p.store(p.round)); !errors.Is(err, store.ErrRowChanged) {
			return p.unlessLost(err)
		}
	}
	return ctx.Err()
}

// store stores a round, or nothing of it.
func (p *processing) store(r *round) error {
	marks := make(map[*ownedPartition]mark)
	for i := range r.held {
		marks[r.held[i].of] = r.held[i].mark
	}
	batches := p.log.updates.Batches()
	err := public(batches.Add(r.do))
	if err == nil {
		err = batches.Store(func(list []*engine.Append, seen engine.Seen) error {
			return p.member.commitWith(context.Background(), list, seen, marks)
		})
	}
	return cmp.Or(err, p.log.mapError(r.do.EndReads(err != nil)))
}

// drop forgets what is held, and what fn has done since. It returns err, if there is one, when what that may
// come from is durable.
func (p *processing) drop(err error) error {
	err = cmp.Or(err, p.log.mapError(p.do.EndReads(err != nil)))
	p.reset()
	return err
}

// reset makes the round an empty one.
func (p *processing) reset() {
	p.do.Reset()
	clear(p.held)
	p.held = p.held[:0]
}

// unlessLost returns an error that ends Process: none if the member has lost its partitions, which it is
// about to be told. What it hands out until then is left out, and comes again.
func (p *processing) unlessLost(err error) error {
	if err == nil {
		return nil
	}
	if lost := p.member.lostError(); errors.Is(lost, ErrMemberLost) {
		return nil
	} else if lost != nil {
		return lost
	}
	return err
}

// commit is for steps. What was processed is stored even if the program's ctx has ended.
func (p *processing) commit(batches []*engine.Append, seen engine.Seen, marks map[*ownedPartition]mark) error {
	p.log.labels.Set(goroutine.Append)
	return p.member.commitWith(context.Background(), batches, seen, marks)
}

// end leaves the group, when all steps are stored, and completes the error.
func (p *processing) end(ctx context.Context, err error) error {
	flushed := cmp.Or(p.err, p.flush(ctx))
	stored := p.steps.Close()
	for _, e := range []error{flushed, stored, p.member.Close()} {
		if e != nil && !errors.Is(e, ErrMemberLost) && !errors.Is(err, e) {
			err = errors.Join(err, e)
		}
	}
	return err
}
