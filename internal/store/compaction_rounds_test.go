package store

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCompactionRoundsStart(t *testing.T) {
	for name, start := range map[string]func(*compactionRounds){
		"enough flushes":    func(r *compactionRounds) { r.flushed() },
		"interval":          func(*compactionRounds) { time.Sleep(roundInterval); synctest.Wait() },
		"manual compaction": func(r *compactionRounds) { r.addManual(func(error) {}) },
		"not fragmented":    func(r *compactionRounds) { r.admit(false, true, false) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var woken atomic.Bool
				r := &compactionRounds{flushesMax: 2, wake: func() { woken.Store(true) }}
				r.admit(true, false, true)
				require.True(t, r.admit(true, true, false), "a round lasts while a compaction runs")
				r.admit(true, false, false)
				r.flushed()
				require.False(t, r.admit(true, true, false))
				require.False(t, woken.Load())

				start(r)
				require.True(t, woken.Load())
				require.True(t, r.admit(true, true, false))
				r.admit(true, false, false)
				require.Equal(t, len(r.manual) > 0, r.admit(true, true, false), "only a manual compaction prolongs the round")
			})
		})
	}
}
