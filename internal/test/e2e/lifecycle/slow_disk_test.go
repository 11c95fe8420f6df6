package lifecycle

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// ProduceSync returns when its context is done, even during a hung fsync.
func TestProduceSyncCancelsDuringHungFsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &slowFS{FS: vfs.NewMem(), hold: make(chan struct{})}
		l := fixture.Open(t, seam.With(leat.Config{}, seam.Machine{FS: disk}))
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		p, err := l.NewProducer()
		require.NoError(t, err)
		free := sync.OnceFunc(func() { close(disk.hold) })
		defer free()
		disk.holding.Store(true)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		_, err = p.ProduceSync(ctx, leat.Record{Topic: "t", Value: []byte("first")})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		free()
		m, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("second")})
		require.NoError(t, err)
		require.Equal(t, leat.Offset(1), m[0].Offset, "the buffered record is still stored")
	})
}

// A record acknowledged before its fsync is not visible to readers.
func TestNothingIsReadableBeforeItIsDurable(t *testing.T) {
	disk := &slowFS{FS: vfs.NewMem(), hold: make(chan struct{})}
	l := fixture.Open(t, seam.With(leat.Config{}, seam.Machine{FS: disk}))
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	p, err := l.NewProducer(leat.WithAcks(leat.AcksLeader))
	require.NoError(t, err)
	c, err := l.NewConsumer(leat.Assign("t"), leat.StartAt(leat.Earliest))
	require.NoError(t, err)
	part, err := topic.Partition(0)
	require.NoError(t, err)

	free := sync.OnceFunc(func() { close(disk.hold) })
	defer free()
	disk.holding.Store(true)
	waitCtx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	m, err := p.ProduceSync(waitCtx, leat.Record{Topic: "t"})
	require.NoError(t, err, "acks=1 does not wait for the disk")
	require.Equal(t, leat.Offset(0), m[0].Offset)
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

// With AcksLeader, no write waits for the fsync of an earlier one. Flush and reads do.
func TestAcksLeaderDuringHungFsync(t *testing.T) {
	for name, config := range map[string]leat.TopicConfig{"topic": {}, "table": {Table: true, CleanupPolicy: leat.Compact}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := &slowFS{FS: vfs.NewMem(), hold: make(chan struct{})}
				l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "d"}, seam.Machine{FS: disk}))
				require.NoError(t, err)
				defer func() { require.NoError(t, l.Close()) }()
				topic := fixture.CreateTopic(t, l, "t", config)
				part, err := topic.Partition(0)
				require.NoError(t, err)
				p, err := l.NewProducer(leat.WithAcks(leat.AcksLeader))
				require.NoError(t, err)
				p.Produce(t.Context(), leat.Record{Topic: "t", Key: []byte("first")}, nil) // sets up the partition
				require.NoError(t, p.Flush(t.Context()))
				free := sync.OnceFunc(func() { close(disk.hold) })
				defer free()
				disk.holding.Store(true)

				const records = 50
				limited, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				for i := range records {
					ctx := limited
					if i >= records/2 {
						ctx = context.Background() // the caller then leads the commit itself
					}
					m, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Key: []byte{byte(i)}, Value: make([]byte, 10*i)})
					require.NoError(t, err)
					require.Equal(t, leat.Offset(1+i), m[0].Offset)
				}
				require.ErrorIs(t, p.Flush(limited), context.DeadlineExceeded)
				info, err := part.Info(t.Context())
				require.NoError(t, err)
				require.EqualValues(t, 1, info.HighWatermark)

				free()
				require.NoError(t, p.Flush(t.Context()))
				info, err = part.Info(t.Context())
				require.NoError(t, err)
				require.EqualValues(t, 1+records, info.HighWatermark)
			})
		})
	}
}

// A call that follows an acknowledgement must not act as if the record did not exist.
func TestCallsAfterAcksLeaderWaitForFsync(t *testing.T) {
	const last = 4
	seek := func(opts ...leat.ConsumerOption) func(*testing.T, *leat.Log) {
		return func(t *testing.T, l *leat.Log) {
			c, err := l.NewConsumer(append(opts, leat.Assign("t"), leat.WithResetPolicy(leat.ResetEarliest))...)
			require.NoError(t, err)
			require.NoError(t, c.Seek(leat.TopicPartition{Topic: "t"}, last))
			records, err := c.Poll(t.Context(), 0)
			require.NoError(t, err)
			require.EqualValues(t, last, records[0].Offset)
		}
	}
	for name, call := range map[string]func(*testing.T, *leat.Log){
		"Seek":             seek(),
		"Seek uncommitted": seek(leat.WithUncommitted()),
		"RecordsToEnd": func(t *testing.T, l *leat.Log) {
			c, err := l.NewConsumer(leat.Assign("t"))
			require.NoError(t, err)
			n := 0
			for _, err := range c.RecordsToEnd(t.Context()) {
				require.NoError(t, err)
				n++
			}
			require.Equal(t, last+1, n)
		},
		"DeleteRecords": func(t *testing.T, l *leat.Log) {
			topic, err := l.Topic(t.Context(), "t")
			require.NoError(t, err)
			part, err := topic.Partition(0)
			require.NoError(t, err)
			require.NoError(t, part.DeleteRecords(t.Context(), last))
		},
		"AddPartitions": func(t *testing.T, l *leat.Log) {
			require.ErrorContains(t, l.AddPartitions(t.Context(), "t", 2), "is compacted and has records")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := &slowFS{FS: vfs.NewMem(), hold: make(chan struct{})}
				l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "d"}, seam.Machine{FS: disk}))
				require.NoError(t, err)
				defer func() { require.NoError(t, l.Close()) }()
				fixture.CreateTopic(t, l, "t", leat.TopicConfig{CleanupPolicy: leat.CompactDelete})
				p, err := l.NewProducer(leat.WithAcks(leat.AcksLeader))
				require.NoError(t, err)
				disk.holding.Store(true)
				time.AfterFunc(50*time.Millisecond, func() { close(disk.hold) })
				for i := range byte(last + 1) {
					_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Key: []byte{i}, Value: []byte("v")})
					require.NoError(t, err)
				}
				call(t, l)
			})
		})
	}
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

func (f *slowFile) Sync() error { f.wait(); return f.File.Sync() }

func (f *slowFile) SyncData() error { f.wait(); return f.File.SyncData() }

// A topic's records disappear before its deletion is durable and announced. A reader must not
// mistake them for an offset gap.
func TestReadingWhileATopicIsBeingDeleted(t *testing.T) {
	disk := &slowFS{FS: vfs.NewMem(), hold: make(chan struct{})}
	l := fixture.Open(t, seam.With(leat.Config{TailCacheBytes: 1}, seam.Machine{FS: disk}))
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	for range 3 {
		fixture.Produce(t, l, "t", 0, "a")
	}
	part, err := topic.Partition(0)
	require.NoError(t, err)
	c := fixture.NewConsumer(t, l, leat.Assign("t"))
	disk.holding.Store(true)
	var wg sync.WaitGroup
	defer wg.Wait()
	free := sync.OnceFunc(func() { close(disk.hold) })
	defer free()
	wg.Go(func() {
		if err := l.DeleteTopic(context.Background(), "t"); err != nil {
			t.Error(err)
		}
	})
	require.Eventually(t, func() bool {
		_, there, err := fixture.Store(l).Get("topic/" + "t")
		return err == nil && !there
	}, 10*time.Second, time.Millisecond)

	_, _, err = part.OffsetForTime(t.Context(), time.UnixMilli(0))
	require.ErrorIs(t, err, leat.ErrTopicDeleted)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
	defer cancel()
	_, err = c.Poll(ctx, 0)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	at, err := c.Position(leat.TopicPartition{Topic: "t", Partition: 0})
	require.NoError(t, err)
	require.Zero(t, at, "the position passed undelivered records")
	free()
	_, err = c.Poll(t.Context(), 0)
	require.ErrorIs(t, err, leat.ErrTopicDeleted)
}
