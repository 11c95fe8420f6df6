package aggregate

import (
	"context"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/progress"
	"github.com/leatlog/leat/internal/topic/catalog"
)

const (
	// stoppedPatience is how long Await waits for an aggregate that has failed or has no process. It allows for a restart.
	stoppedPatience = 15 * time.Second
	// lookTimeout bounds one look at the aggregates, which would otherwise wait for a lost quorum forever.
	lookTimeout = 30 * time.Second
)

// Await waits until every aggregate has folded the records that were acknowledged before the call. It fails if one of them has
// stopped, or if none advances for patience beyond its interval. The caller must have entered Env.Calls.
func Await(ctx context.Context, env Env, report progress.Reporter, patience time.Duration) error {
	w := waiter{env: env, began: time.Now(), ends: make(map[string][]base.Offset)}
	if left, err := w.behind(ctx); len(left) == 0 {
		return err
	}
	return report.Await(ctx, "waiting for aggregates", patience+w.pause, func() ([]string, error) { return w.behind(ctx) })
}

type waiter struct {
	env   Env
	began time.Time
	ends  map[string][]base.Offset // by the id of a source, as they were first seen
	pause time.Duration            // the longest time for which one of them may still wait for its next commit
}

// behind describes the versions that have not reached the ends. It fails once all of them have stopped.
func (w *waiter) behind(ctx context.Context) (left []string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, lookTimeout)
	defer cancel()
	all, err := versions(ctx, w.env)
	if err != nil {
		return nil, err
	}
	var stopped []string
	for _, v := range all {
		if w.ends[v.SourceID] == nil {
			w.ends[v.SourceID], err = sourceEnds(ctx, w.env, &v.Position)
			if err != nil && !catalog.IsGone(err) { // a deleted source has nothing left to fold
				return nil, err
			}
		}
		lag, _ := v.Lag(w.ends[v.SourceID])
		if lag == 0 {
			continue
		}
		w.pause = max(w.pause, time.UnixMilli(v.CurrentUntil).Sub(w.env.Tables.Now()))
		if time.Since(w.began) >= stoppedPatience {
			status, err := v.status(ctx, w.env, false)
			if err != nil {
				return nil, err
			}
			if status.Lag == 0 { // only markers are left
				continue
			}
			if status.Failure != "" || status.Processes == 0 {
				stopped = append(stopped, status.Notice())
			}
		}
		left = append(left, fmt.Sprintf("aggregate %s has a lag of %d", v.table(), lag))
	}
	if len(stopped) > 0 && len(stopped) == len(left) {
		return nil, fmt.Errorf("%s; its rows stay until it continues or is deleted", stopped[0])
	}
	return left, nil
}
