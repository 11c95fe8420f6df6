package leat

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/seam"
)

// Calls that wait for a produce callback fail inside it, and work from other goroutines.
func TestBlockingCallsFailInProduceCallback(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{})
	p, err := l.NewProducer()
	require.NoError(t, err)
	other, err := l.NewProducer()
	require.NoError(t, err)
	var inside []error
	p.Produce(t.Context(), Record{Topic: "t"}, func(RecordMetadata, error) {
		_, err := p.ProduceSync(context.Background(), Record{Topic: "t"})
		inside = append(inside, p.Flush(context.Background()), p.Close(), l.Close(), err, other.Flush(context.Background()), other.Close())
	})
	require.NoError(t, p.Flush(t.Context()))
	for _, err := range inside[:3] {
		require.ErrorIs(t, err, ErrInCallback)
	}
	for _, err := range inside[3:] {
		require.NoError(t, err)
	}
	require.NoError(t, p.Close())
	require.NoError(t, l.Close())
	require.Zero(t, l.callouts.Inside())
}

// Calls that wait for a rebalance callback fail inside it.
func TestBlockingCallsFailInGroupCallback(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{})
	produceTo(t, l, "t", 0, "a")
	var g *ConsumerGroup
	var inside []error
	try := func(ctx context.Context, _ []TopicPartition) {
		if _, err := g.Poll(ctx, 1); !errors.Is(err, ErrConcurrentPoll) && !errors.Is(err, ErrClosed) {
			t.Errorf("a Poll in a callback: %v", err)
		}
		inside = append(inside, g.Close(), l.Close())
	}
	g = mustJoin(t, l, "g", []string{"t"}, OnAssigned(try), OnRevoked(try))
	_ = collect(t, g, 1)
	require.Len(t, inside, 2)
	require.NoError(t, l.Close())
	require.Len(t, inside, 4)
	for _, err := range inside {
		require.ErrorIs(t, err, ErrInCallback)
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
	var l *Log
	misbehave := func() {
		mu.Lock()
		closes = append(closes, l.Close())
		mu.Unlock()
		panic("hook")
	}
	failed := make(chan struct{})
	l, err := Open(t.Context(), Config{Machine: seam.Machine{FS: fs}, Logger: slog.New(slog.NewTextHandler(&logged, nil)), Hooks: Hooks{
		TopicCreated:     func(string) { misbehave() },
		TopicDeleted:     func(string) { misbehave() },
		RecordsRemoved:   func(TopicPartition, Offset, Offset) { misbehave() },
		StorageFailed:    func(error) { defer close(failed); misbehave() },
		CallbackPanicked: func(any, []byte) { panic("the hook that is told") },
	}})
	require.NoError(t, err)
	topic := mustTopic(t, l, "t", TopicConfig{})
	produceTo(t, l, "t", 0, "a", "b")
	part, err := topic.Partition(0)
	require.NoError(t, err)
	require.NoError(t, part.DeleteRecords(t.Context(), 1))
	mustTopic(t, l, "gone", TopicConfig{})
	require.NoError(t, l.DeleteTopic(t.Context(), "gone"))
	p, err := l.NewProducer()
	require.NoError(t, err)
	full.Store(true)
	_, err = p.ProduceSync(t.Context(), Record{Topic: "t"})
	require.ErrorIs(t, err, ErrStorageFailed)
	<-failed
	_ = l.Close() // may return the write error
	require.Len(t, closes, 5)
	for _, err := range closes {
		require.ErrorIs(t, err, ErrInCallback)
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
			l, err := Open(b.Context(), Config{Dir: b.TempDir()})
			require.NoError(b, err)
			defer func() { require.NoError(b, l.Close()) }()
			_, err = l.CreateTopic(b.Context(), "t", TopicConfig{})
			require.NoError(b, err)
			p, err := l.NewProducer()
			require.NoError(b, err)
			r := Record{Topic: "t", Value: bytes.Repeat([]byte("x"), 1024)}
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

// A callback that calls runtime.Goexit, as t.FailNow does, blocks neither later callbacks nor
// Close.
func TestProduceCallbackGoexit(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{})
	p, err := l.NewProducer()
	require.NoError(t, err)
	var called []int // callbacks never run concurrently
	for i := range 10 {
		topic := "t"
		if i%3 == 2 {
			topic = "none"
		}
		p.Produce(t.Context(), Record{Topic: topic}, func(RecordMetadata, error) {
			called = append(called, i)
			runtime.Goexit()
		})
	}
	require.NoError(t, p.Close())
	require.Len(t, called, 10)
	require.Zero(t, l.callouts.Inside())
}
