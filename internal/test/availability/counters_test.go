package availability

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

// counter is a row with one writer, which knows the bounds of its value.
type counter struct{ least, most int }

// startCounters runs concurrent updates of different rows in one shard, which share their commits.
func (s *service) startCounters(l *leat.Log, name string, counts bool) {
	rows, err := l.Table(s.ctx, "rows")
	require.NoError(s.t, err)
	var counters [16]counter
	s.call("counters-"+name, counts, pace, func(int, string) error {
		var errs [len(counters)]error
		var callers sync.WaitGroup
		for i := range counters {
			callers.Go(func() {
				ctx, cancel := context.WithCancel(s.ctx)
				defer cancel()
				if i == 0 { // an impatient caller, which must not fail the others
					defer time.AfterFunc(100*time.Millisecond, cancel).Stop()
				}
				if err := s.increment(ctx, l, rows, fmt.Append(nil, name, "/", i), &counters[i]); ctx.Err() == nil {
					errs[i] = err
				}
			})
		}
		callers.Wait()
		return errors.Join(errs[:]...)
	})
}

// increment fails the test if an earlier increment was lost or repeated, or was stored despite a definite error.
func (s *service) increment(ctx context.Context, l *leat.Log, rows *leat.Table, key []byte, c *counter) error {
	var read int
	err := l.Update(ctx, func(tx *leat.Tx) error {
		value, found, err := tx.Get(rows, key)
		if read = 0; found {
			read, err = strconv.Atoi(string(value))
		}
		return errors.Join(err, tx.Put(rows, key, fmt.Append(nil, read+1)))
	})
	switch {
	case err == nil:
		if read < c.least || read > c.most {
			s.t.Errorf("counter %s was %d, want %d to %d", key, read, c.least, c.most)
		}
		c.least, c.most = read+1, read+1
	case errors.Is(err, leat.ErrOutcomeUnknown):
		c.most++
	}
	return err
}
