package lifecycle

import (
	"bytes"
	"context"
	"fmt"
	"runtime/pprof"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// TestLabels checks that a goroutine dump shows the pprof labels of each role.
func TestLabels(t *testing.T) {
	clock := &seenClock{seen: make(chan string, 1)}
	l := fixture.Open(t, leat.Config{Clock: clock})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	dump := func() string {
		var b bytes.Buffer
		require.NoError(t, pprof.Lookup("goroutine").WriteTo(&b, 1))
		return b.String()
	}
	label := func(r string) string {
		return fmt.Sprintf(`"leat.log":"leat", "leat.role":%q`, r)
	}

	require.Eventually(t, func() bool {
		d := dump()
		return strings.Contains(d, label("retention")) && strings.Contains(d, label("compaction"))
	}, 10*time.Second, time.Millisecond)

	// The library's goroutines do not inherit the caller's labels.
	pprof.Do(t.Context(), pprof.Labels("program", "mine"), func(ctx context.Context) {
		p, err := l.NewProducer(leat.WithLinger(time.Hour))
		require.NoError(t, err)
		defer func() { require.NoError(t, p.Close()) }()
		dumps := make(chan string, 1)
		p.Produce(ctx, leat.Record{Topic: "t"}, func(leat.RecordMetadata, error) { dumps <- dump() })
		require.Eventually(t, func() bool { return strings.Contains(dump(), label("linger")) }, 10*time.Second, time.Millisecond)
		require.NoError(t, p.Flush(ctx))
		d := <-dumps
		require.Contains(t, d, label("callback"))
		require.Contains(t, d, `"program":"mine"`)
		require.NotContains(t, d, `"program":"mine", "leat`)
		require.NotContains(t, d, `"leat.role":"callback", "program"`)
	})

	// The append goroutine reads the clock when it finishes.
	p, err := l.NewProducer()
	require.NoError(t, err)
	p.Produce(t.Context(), leat.Record{Topic: "t"}, nil)
	clock.armed.Store(true)
	p.Produce(t.Context(), leat.Record{Topic: "t"}, nil)
	require.NoError(t, p.Close())
	require.Contains(t, <-clock.seen, label("append"))
}

// seenClock captures a goroutine dump when an append goroutine reads the time.
type seenClock struct {
	base.SystemClock
	armed atomic.Bool
	seen  chan string
}

func (c *seenClock) Now() time.Time {
	var b bytes.Buffer
	if c.armed.Load() && pprof.Lookup("goroutine").WriteTo(&b, 1) == nil && strings.Contains(b.String(), `"append"`) {
		select {
		case c.seen <- b.String():
		default:
		}
	}
	return c.SystemClock.Now()
}
