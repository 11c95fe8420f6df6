package backup

import (
	"context"
	"sync"

	"github.com/leatlog/leat/internal/coordinator/txn"
)

const (
	// holdAgain is when a Source is asked again to hold commits back, which it does for txn.HoldMax, and how long
	// it has to answer. holdsMax is how often that is done.
	holdAgain = txn.HoldMax / 4
	holdsMax  = 20
)

// hold has the Source commit no transaction until release is called, for some seconds at most. If this process
// dies, commits go on by themselves. Whether it worked is seen by what was committed: err is for who is told that
// it did not.
func (r *run) hold(ctx context.Context) (release func(), err error) {
	ask := func(ctx context.Context, on bool) error {
		ctx, cancel := context.WithTimeout(ctx, holdAgain)
		defer cancel()
		err := r.src.Hold(ctx, on)
		if err != nil {
			r.Logger.Debug("not all nodes hold commits back for a backup, or let them go on", "dir", r.Dir, "hold", on, "err", err)
		}
		return err
	}
	err = ask(ctx, true)
	held, end := context.WithCancel(ctx)
	var again sync.WaitGroup
	again.Go(func() {
		timer := r.Clock.NewTimer(holdAgain)
		defer timer.Stop()
		for range holdsMax {
			select {
			case <-timer.C():
			case <-held.Done():
				return
			}
			_ = ask(held, true) // logged
			timer.Reset(holdAgain)
		}
	})
	return func() {
		end()
		again.Wait()
		_ = ask(context.WithoutCancel(ctx), false) // logged
	}, err
}
