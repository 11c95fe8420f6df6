package merged

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
)

// Bursts of transfers, some with a job or a short deadline, run beside faults. Each is stored at most once and as reported,
// the balances are those of the stored transfers, and each job is acknowledged at most once.
func TestTransfersModel(t *testing.T) {
	onBothEngines(t, func(t *testing.T, w *world) {
		const accounts, callers = 400, 12
		rng := rand.New(rand.NewPCG(uint64(testenv.Seed()), 1))
		type transfer struct {
			*call
			from, to string
			job      *leat.Job
		}
		bursts := testenv.Size(40, 400)
		jobs := w.takeJobs(bursts * callers / 2)
		var all []transfer
		for burst := range bursts {
			if w.cluster != nil && rng.IntN(4) == 0 {
				w.cluster.CutOneWay([]int{w.node, w.leader}[burst%2], []int{w.leader, w.node}[burst%2])
			}
			began, pick := len(all), rng.Perm(accounts)
			for i := range callers {
				x := transfer{from: fmt.Sprint(pick[2*i]), to: fmt.Sprint(pick[2*i+1])}
				if i%2 == 0 {
					x.job = jobs[len(all)/2]
				}
				// A burst has at most one kind of collision, since its rejection would hide the other.
				if i >= callers-2 && burst%3 == 1 {
					x.to = all[len(all)-2].from
				} else if i >= callers-2 && burst%3 == 2 {
					x.job = all[len(all)-2].job
				}
				ctx, cancel := context.WithTimeout(t.Context(), []time.Duration{time.Minute, time.Minute, time.Minute, 5 * window}[rng.IntN(4)])
				defer cancel()
				x.call = w.start(ctx, fmt.Sprint("transfer", len(all)), func(tx *leat.Tx) error {
					err := errors.Join(w.add(x.from, -1)(tx), w.add(x.to, 1)(tx))
					if x.job != nil {
						err = errors.Join(err, tx.Ack(x.job))
					}
					return err
				})
				all = append(all, x)
			}
			if time.Sleep(10 * window); w.cluster != nil {
				w.cluster.Heal()
			}
			for _, x := range all[began:] {
				x.done.Wait()
			}
		}
		events, balances, acked := w.events(), make(map[string]int), make(map[*leat.Job]bool)
		for _, x := range all {
			switch {
			case x.err == nil:
				require.Equal(t, []leat.Offset{x.at}, events[x.name], x.name)
			case x.job != nil && errors.Is(x.err, leat.ErrLockLost):
				require.Empty(t, events[x.name], x.name)
			default:
				require.ErrorIs(t, x.err, context.DeadlineExceeded, x.name)
				requireTook(t, 5*window, x.call)
				require.True(t, len(events[x.name]) == 0 || len(events[x.name]) == 1 && errors.Is(x.err, leat.ErrOutcomeUnknown), "%s: %v", x.name, x.err)
			}
			if len(events[x.name]) > 0 {
				require.False(t, x.job != nil && acked[x.job], "%s has acknowledged a job again", x.name)
				acked[x.job] = true
				balances[x.from]--
				balances[x.to]++
			}
		}
		for account, want := range balances {
			require.Equal(t, want, w.row(account), "account %s", account)
		}
		require.Greater(t, w.log.Metrics().MergedUpdates, int64(bursts))
	})
}
