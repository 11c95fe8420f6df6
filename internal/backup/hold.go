package backup

import (
	"context"
	"sync"

	"github.com/leatlog/leat/internal/coordinator/txn"
)

const (
	// holdRenewInterval is both the renewal interval and the request timeout for a commit pause,
	// which the Source keeps for txn.HoldMax. holdsMax limits the renewals.
	holdRenewInterval = txn.HoldMax / 4
	holdsMax          = 20
)

// hold pauses transaction commits at the Source until release is called, for a few seconds at most.
// Commits resume automatically if this process dies. Success is judged by what actually committed;
// err only explains a failure.
func (r *run) hold(ctx context.Context) (release func(), err error) {
	ask := func(ctx context.Context, on bool) error {
		ctx, cancel := context.WithTimeout(ctx, holdRenewInterval)
		defer cancel()
		err := r.src.Hold(ctx, on)
		if err != nil {
			r.Logger.Debug("pausing or resuming commits for backup failed on some nodes", "dir", r.Dir, "hold", on, "err", err)
		}
		return err
	}
	err = ask(ctx, true)
	held, end := context.WithCancel(ctx)
	var again sync.WaitGroup
	again.Go(func() {
		timer := r.Clock.NewTimer(holdRenewInterval)
		defer timer.Stop()
		for range holdsMax {
			select {
			case <-timer.C():
			case <-held.Done():
				return
			}
			_ = ask(held, true) // logged
			timer.Reset(holdRenewInterval)
		}
	})
	return func() {
		end()
		again.Wait()
		_ = ask(context.WithoutCancel(ctx), false) // logged
	}, err
}
