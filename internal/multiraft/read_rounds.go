package multiraft

import (
	"context"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base/gather"
)

// readRounds lets concurrent reads share a ReadIndex request. A read joins only a round that has not begun, so the
// request follows the start of each of its reads.
type readRounds struct {
	reads atomic.Int32 // in progress
	point gather.Point[struct{}, error]
}

// do calls confirm, unless a call of another read begins later and succeeds.
func (rs *readRounds) do(ctx context.Context, confirm func(context.Context) error) error {
	defer rs.reads.Add(-1)
	if rs.reads.Add(1) < gather.Busy {
		return confirm(ctx)
	}
	self, round := rs.point.Join(struct{}{})
	if round != nil {
		err := confirm(ctx)
		rs.point.Reply(err, round[1:]...)
		return err
	}
	if err, ok := rs.point.Wait(self, ctx.Done()); ok && err == nil {
		return nil
	}
	return confirm(ctx) // the error may be due to the other read's context
}
