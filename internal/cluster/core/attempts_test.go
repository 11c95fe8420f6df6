package core

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/internal/engine/local"
)

func TestAttempts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := New(nil, local.Machine{Clock: base.SystemClock{}}, Config{NodeID: 1})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var first, delayed []bool
		last := time.Now()
		for attempt := range c.Attempts(ctx) {
			first, delayed, last = append(first, attempt.First()), append(delayed, time.Since(last) > 0), time.Now()
			switch len(first) {
			case 1:
				attempt.SkipBackoff()
			case 3:
				require.True(t, c.Leaders.Learn(routing.Leadership{Shard: 1 << 20, Node: 2, Term: 1}))
			case 4:
				cancel()
			}
		}
		require.Equal(t, []bool{true, true, false, false}, first)
		require.Equal(t, []bool{false, false, true, false}, delayed, "a leader change during an attempt ends the backoff")
	})
}
