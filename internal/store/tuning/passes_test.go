package tuning

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestPassContinuesAfterGapBetweenCompactions(t *testing.T) {
	p := &passes{flushesMax: 2, wake: func() {}}
	p.admit(true, false, false) // a compaction is done, and Pebble has yet to pick the next
	require.True(t, p.admit(true, true, false))
	p.Flushed()
	require.True(t, p.admit(true, true, false), "the pass lasts until no compaction is left")
}

func TestPassStart(t *testing.T) {
	for name, start := range map[string]func(*passes){
		"enough flushes":    func(p *passes) { p.Flushed() },
		"interval":          func(*passes) { time.Sleep(PassInterval); synctest.Wait() },
		"manual compaction": func(p *passes) { p.addManual(func(error) {}) },
		"not fragmented":    func(p *passes) { p.admit(false, true, false) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var woken atomic.Bool
				p := &passes{flushesMax: 2, wake: func() { woken.Store(true) }}
				p.admit(true, false, true)
				p.Flushed()
				require.True(t, p.admit(true, true, false), "a pass lasts while a compaction runs")
				p.admit(true, false, false)
				p.Flushed()
				require.False(t, p.admit(true, true, false))
				require.False(t, woken.Load())

				start(p)
				require.True(t, woken.Load())
				require.True(t, p.admit(true, true, false))
				p.admit(true, false, false)
				p.Flushed()
				require.Equal(t, len(p.manual) > 0, p.admit(true, true, false), "only a manual compaction prolongs the pass")
			})
		})
	}
}
