package lifecycle

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// Calls that wait for a rebalance callback fail inside it.
func TestBlockingCallsFailInGroupCallback(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "a")
	var g *leat.ConsumerGroup
	var inside []error
	try := func(ctx context.Context, _ []leat.TopicPartition) {
		if _, err := g.Poll(ctx, 1); !errors.Is(err, leat.ErrConcurrentPoll) && !errors.Is(err, leat.ErrClosed) {
			t.Errorf("a Poll in a callback: %v", err)
		}
		inside = append(inside, g.Close(), l.Close())
	}
	g = fixture.JoinGroup(t, l, "g", []string{"t"}, leat.OnAssigned(try), leat.OnRevoked(try))
	_ = fixture.Collect(t, g, 1)
	require.Len(t, inside, 2)
	require.NoError(t, l.Close())
	require.Len(t, inside, 4)
	for _, err := range inside {
		require.ErrorIs(t, err, leat.ErrInCallback)
	}
}

// Hooks may panic or call Close, on any goroutine.
func TestHooksPanicOrCloseLog(t *testing.T) {
	var full atomic.Bool
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if full.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			return syscall.EIO
		}
		return nil
	}))
	var logged lockedBuffer
	var mu sync.Mutex
	var closes []error
	var l *leat.Log
	misbehave := func() {
		mu.Lock()
		closes = append(closes, l.Close())
		mu.Unlock()
		panic("hook")
	}
	failed := make(chan struct{})
	l, err := leat.Open(t.Context(), seam.With(leat.Config{Logger: slog.New(slog.NewTextHandler(&logged, nil)), Hooks: leat.Hooks{
		TopicCreated:     func(string) { misbehave() },
		TopicDeleted:     func(string) { misbehave() },
		RecordsRemoved:   func(leat.TopicPartition, leat.Offset, leat.Offset) { misbehave() },
		StorageFailed:    func(error) { defer close(failed); misbehave() },
		CallbackPanicked: func(any, []byte) { panic("the hook that is told") },
	}}, seam.Machine{FS: fs}))
	require.NoError(t, err)
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "a", "b")
	part, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(t.Context(), 1))
	fixture.CreateTopic(t, l, "gone", leat.TopicConfig{})
	require.NoError(t, l.DeleteTopic(t.Context(), "gone"))
	p, err := l.NewProducer()
	require.NoError(t, err)
	full.Store(true)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t"})
	require.ErrorIs(t, err, leat.ErrStorageFailed)
	<-failed
	_ = l.Close() // may return the write error
	require.Len(t, closes, 5)
	for _, err := range closes {
		require.ErrorIs(t, err, leat.ErrInCallback)
	}
	require.Equal(t, 5, bytes.Count(logged.Bytes(), []byte("CallbackPanicked hook panicked")))
}

// lockedBuffer is a buffer that is safe for concurrent use.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *lockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *lockedBuffer) Bytes() []byte {
	b.mu.Lock()
	defer b.mu.Unlock()
	return bytes.Clone(b.b.Bytes())
}

func BenchmarkProduceSyncContext(b *testing.B) {
	for name, make := range map[string]func() (context.Context, context.CancelFunc){
		"background": func() (context.Context, context.CancelFunc) { return context.Background(), func() {} },
		"timeout": func() (context.Context, context.CancelFunc) {
			return context.WithTimeout(context.Background(), time.Minute)
		},
	} {
		b.Run(name, func(b *testing.B) {
			l, err := leat.Open(b.Context(), leat.Config{Dir: b.TempDir()})
			require.NoError(b, err)
			defer func() { require.NoError(b, l.Close()) }()
			_, err = l.CreateTopic(b.Context(), "t", leat.TopicConfig{})
			require.NoError(b, err)
			p, err := l.NewProducer()
			require.NoError(b, err)
			r := leat.Record{Topic: "t", Value: bytes.Repeat([]byte("x"), 1024)}
			for b.Loop() {
				ctx, cancel := make()
				if _, err := p.ProduceSync(ctx, r); err != nil && !errors.Is(err, context.Canceled) {
					b.Fatal(err)
				}
				cancel()
			}
		})
	}
}
