package leat

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/seam"
)

// A blocked callback stalls the producer, but not a call whose context is done or a call from the
// callback itself.
func TestProduceWithBlockedCallback(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{})
	p, err := l.NewProducer(WithBufferBytes(bufferBytesMin))
	require.NoError(t, err)
	release := make(chan struct{})
	free := sync.OnceFunc(func() { close(release) })
	defer free()
	var inside []error
	for range 2 {
		p.Produce(t.Context(), Record{Topic: "t", Value: make([]byte, 40<<10)}, func(RecordMetadata, error) {
			<-release
			_, err := p.ProduceSync(context.Background(), Record{Topic: "t"})
			inside = append(inside, err)
		})
	}
	require.Eventually(t, func() bool {
		now := p.do.Load()
		return now.CallbackBytes > bufferBytesMin && now.Rounds == 0
	}, 10*time.Second, time.Millisecond)
	for range 2 {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
		ended := make(chan error, 1)
		go func() {
			_, err := p.ProduceSync(ctx, Record{Topic: "t"})
			ended <- err
		}()
		select {
		case err := <-ended:
			require.ErrorIs(t, err, context.DeadlineExceeded)
		case <-time.After(10 * time.Second):
			t.Error("ProduceSync does not return")
		}
		cancel()
	}
	free()
	require.NoError(t, p.Flush(t.Context()))
	require.NoError(t, p.Close())
	require.Len(t, inside, 2)
	require.ErrorIs(t, inside[0], ErrBufferFull, "the buffer is full until the callback returns")
	require.ErrorIs(t, inside[0], ErrInCallback)
	require.NoError(t, inside[1])
}

// Rejected records queue callbacks only up to the buffer size. A record rejected inside a callback
// does not wait.
func TestRejectedRecordsWaitForCallbacks(t *testing.T) {
	l := openTest(t, Config{})
	p, err := l.NewProducer(WithBufferBytes(bufferBytesMin))
	require.NoError(t, err)
	release := make(chan struct{})
	free := sync.OnceFunc(func() { close(release) })
	defer free()
	const callBytes = 256 // accounted size of a queued callback
	const loops = 3 * bufferBytesMin / callBytes
	var rejected, again atomic.Int64
	callback := func(_ RecordMetadata, err error) {
		if errors.Is(err, ErrUnknownTopic) && rejected.Add(1) == 1 {
			<-release
			p.Produce(context.Background(), Record{Topic: "none"}, func(RecordMetadata, error) { again.Add(1) })
		}
	}
	var done atomic.Int64
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		for range loops {
			p.Produce(context.Background(), Record{Topic: "none"}, callback)
			done.Add(1)
		}
	}()
	const queued = bufferBytesMin/callBytes + 1
	require.Eventually(t, func() bool { return done.Load() == queued }, 10*time.Second, time.Millisecond)
	require.Equal(t, queued, p.do.Load().Callbacks)
	require.EqualValues(t, queued, done.Load(), "Produce waits for callbacks")
	free()
	<-ended
	require.NoError(t, p.Close())
	require.EqualValues(t, loops, rejected.Load())
	require.EqualValues(t, 1, again.Load())
}

// ProduceSync returns when its context is done, even during a hung fsync.
func TestProduceSyncCancelsDuringHungFsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &slowFS{FS: vfs.NewMem(), hold: make(chan struct{})}
		l := openTest(t, Config{Machine: seam.Machine{FS: disk}})
		mustTopic(t, l, "t", TopicConfig{})
		p, err := l.NewProducer()
		require.NoError(t, err)
		free := sync.OnceFunc(func() { close(disk.hold) })
		defer free()
		disk.holding.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		_, err = p.ProduceSync(ctx, Record{Topic: "t", Value: []byte("first")})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		free()
		m, err := p.ProduceSync(t.Context(), Record{Topic: "t", Value: []byte("second")})
		require.NoError(t, err)
		require.Equal(t, Offset(1), m[0].Offset, "the buffered record is still stored")
	})
}

// A record acknowledged before its fsync is not visible to readers.
func TestNothingIsReadableBeforeItIsDurable(t *testing.T) {
	disk := &slowFS{FS: vfs.NewMem(), hold: make(chan struct{})}
	l := openTest(t, Config{Machine: seam.Machine{FS: disk}})
	topic := mustTopic(t, l, "t", TopicConfig{})
	p, err := l.NewProducer(WithAcks(AcksLeader))
	require.NoError(t, err)
	c, err := l.NewConsumer(Assign("t"), StartAt(Earliest))
	require.NoError(t, err)
	part, err := topic.Partition(0)
	require.NoError(t, err)

	free := sync.OnceFunc(func() { close(disk.hold) })
	defer free()
	disk.holding.Store(true)
	waitCtx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	m, err := p.ProduceSync(waitCtx, Record{Topic: "t"})
	require.NoError(t, err, "acks=1 does not wait for the disk")
	require.Equal(t, Offset(0), m[0].Offset)
	info, err := part.Info(t.Context())
	require.NoError(t, err)
	require.Zero(t, info.HighWatermark)
	require.Zero(t, info.Records)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	_, err = c.Poll(ctx, 0)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	cancel()
	free()
	rs, err := c.Poll(t.Context(), 0)
	require.NoError(t, err)
	require.Len(t, rs, 1)
}

// slowFS blocks fsyncs of the write-ahead log.
type slowFS struct {
	vfs.FS
	holding atomic.Bool
	hold    chan struct{} // closed to release them
}

func (f *slowFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	if err != nil || !strings.HasSuffix(name, ".log") {
		return file, err
	}
	return &slowFile{file, f}, nil
}

type slowFile struct {
	vfs.File
	fs *slowFS
}

func (f *slowFile) wait() {
	if f.fs.holding.Load() {
		<-f.fs.hold
	}
}

func (f *slowFile) Sync() error     { f.wait(); return f.File.Sync() }
func (f *slowFile) SyncData() error { f.wait(); return f.File.SyncData() }
