package tuning

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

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
				require.True(t, p.admit(true, true, false), "a pass lasts while a compaction runs")
				p.admit(true, false, false)
				p.Flushed()
				require.False(t, p.admit(true, true, false))
				require.False(t, woken.Load())

				start(p)
				require.True(t, woken.Load())
				require.True(t, p.admit(true, true, false))
				p.admit(true, false, false)
				require.Equal(t, len(p.manual) > 0, p.admit(true, true, false), "only a manual compaction prolongs the pass")
			})
		})
	}
}
