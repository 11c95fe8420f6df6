package table

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/wire/aggregatestate"
)

// ErrAggregateBehind is documented in the root package.
var ErrAggregateBehind = errors.New("leat: the totals are not current")

// How long a read relies on an earlier finding that an aggregate is current. A Stale read has the same bound as for its rows.
const currentFor, currentForStale = time.Second, 10 * time.Second

// CheckCurrent returns ErrAggregateBehind if t has the rows of an aggregate that is half built or has stopped. Every read of
// rows calls it. The caller must have entered Options.Calls.
func (t *Table) CheckCurrent(ctx context.Context, c Consistency) error {
	if c == Unchecked || c == Stored || !t.hasTotals() {
		return nil
	}
	validity := currentFor
	if c == Stale {
		validity = currentForStale
	}
	if at := t.currentAt.Load(); at != nil && time.Since(*at) < validity {
		return nil
	}
	if err := t.Topic.Err(); err != nil {
		return err
	}
	notice, err := t.set.opts.Notice(ctx, t.Topic)
	if err != nil {
		return t.MapError(err)
	}
	if notice != "" {
		t.ForgetCurrent()
		return behindError(notice)
	}
	t.NoteCurrent()
	return nil
}

// behindError is ErrAggregateBehind with a notice.
type behindError string

func (e behindError) Error() string { return ErrAggregateBehind.Error() + ": " + string(e) }
func (e behindError) Unwrap() error { return ErrAggregateBehind }

// noticeTimeout keeps an unavailable source from delaying a tool, which shows the rows in any case.
const noticeTimeout = 2500 * time.Millisecond

// Notice is CheckCurrent for tools. It returns why the rows may not be current, or "".
func (t *Table) Notice(ctx context.Context) string {
	if !t.hasTotals() {
		return ""
	}
	ctx, cancel := context.WithTimeout(ctx, noticeTimeout)
	defer cancel()
	err := t.enterAndCheck(ctx)
	if behind, ok := errors.AsType[behindError](err); ok {
		return string(behind)
	}
	if err != nil {
		return fmt.Sprintf("the state of aggregate %s is unknown: %v", t.Topic.Name, err)
	}
	return ""
}

// hasTotals reports whether t has the name of a version of an aggregate. A reader may have created it.
func (t *Table) hasTotals() bool {
	name, _ := aggregatestate.ParseTable(t.Topic.Name)
	if name == "" || t.Topic.Config().Aggregate {
		return name != ""
	}
	positions := t.set.opts.Catalog.Topic(name + aggregatestate.PositionsSuffix)
	return positions != nil && positions.Config().Aggregate
}

// NoteCurrent tells CheckCurrent that the table's aggregate is current.
func (t *Table) NoteCurrent() { t.currentAt.Store(new(time.Now())) }

// ForgetCurrent makes the next CheckCurrent look at the aggregate.
func (t *Table) ForgetCurrent() { t.currentAt.Store(nil) }

// stoppedFor is how long an aggregate must be behind before it ends an iteration of Changes. It allows for a restart.
const stoppedFor = 15 * time.Second

// cancelOnceStopped cancels ctx with ErrAggregateBehind if the table's aggregate stops, and returns when ctx has ended. A loop
// over Changes would otherwise take the silence for totals that do not change.
func (t *Table) cancelOnceStopped(ctx context.Context, cancel context.CancelCauseFunc) {
	wasBehind := false
	for ticks := time.Tick(stoppedFor); ; {
		select {
		case <-ticks:
		case <-ctx.Done():
			return
		}
		err := t.enterAndCheck(ctx) // the iteration itself meets any other error
		isBehind := errors.Is(err, ErrAggregateBehind)
		if isBehind && wasBehind {
			cancel(err)
		}
		wasBehind = isBehind
	}
}

func (t *Table) enterAndCheck(ctx context.Context) error {
	if err := t.set.opts.Calls.Begin(ctx); err != nil {
		return err
	}
	defer t.set.opts.Calls.End()
	return t.CheckCurrent(ctx, Current)
}
