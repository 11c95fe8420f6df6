package remote

import (
	"context"
	"flag"
	"fmt"
	"io"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// billed counts requests as S3 does, which lists 1,000 names in each.
type billed struct {
	leat.Bucket
	puts, gets, lists, manifests, snapshotBytes atomic.Int64
}

func (b *billed) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	if b.puts.Add(1); !strings.HasPrefix(name, "log/") {
		b.snapshotBytes.Add(size)
	}
	return b.Bucket.Create(ctx, name, r, size)
}

func (b *billed) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if b.gets.Add(1); strings.HasPrefix(name, "snapshots/") {
		b.manifests.Add(1)
	}
	return b.Bucket.Read(ctx, name, offset, length)
}

func (b *billed) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		n := int64(0)
		for name, err := range b.Bucket.List(ctx, prefix) {
			if n++; !yield(name, err) {
				break
			}
		}
		b.lists.Add(1 + n/1000)
	}
}

func (m *machine) bill() *billed {
	b := &billed{Bucket: m.bucket}
	m.remote.Bucket = b
	return b
}

// trickle writes n records of 100 bytes to the 24 partitions of the topic "events" in turn, each followed by a pause.
func (m *machine) trickle(n int, pause time.Duration) {
	p, err := m.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	require.NoError(m.t, err)
	defer p.Close()
	for i := range n {
		_, err := p.ProduceSync(context.Background(), leat.Record{Topic: "events", Partition: int32(i % 24), Value: noise[i%20_000*100:][:100]})
		require.NoError(m.t, err)
		time.Sleep(pause)
	}
}

func TestTrickleDoesNotUploadTheStoreHourly(t *testing.T) {
	testenv.Sequential(t)
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		cost := m.bill()
		fixture.CreateTopic(t, m.start().Log, "events", leat.TopicConfig{Partitions: 24})
		m.trickle(5000, 0)
		m.stop()
		m.start().write(1, 100)
		cost.snapshotBytes.Store(0)
		ends := moments{}
		for range 12 {
			m.trickle(24, time.Minute)
			ends.write(m, 1)
		}
		require.Less(t, cost.snapshotBytes.Load(), int64(3_000_000), "the store has 1 MB")
		ends.check(t, b)
		time.Sleep(9 * fixture.Day)
		require.Len(t, names(t, b, "snapshots/"), 1)
		require.Less(t, len(names(t, b, "log/")), 10, "a snapshot has replaced the log")
	})
}

func TestCollectionDoesNotReadTheWindowHourly(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.remote.Retention = 30 * fixture.Day
		cost := m.bill()
		moments{}.write(m.start(), 72)
		require.Less(t, cost.manifests.Load(), 6*m.Metrics().Remote.Snapshots)
	})
}

func TestShortRunsCollectOnASlowBucket(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		m.bucket.SetFault(func(context.Context, leattest.BucketRequest) error { time.Sleep(2 * time.Second); return nil })
		for range 12 {
			fill(t, m.start().Log, "s", 1, 100)
			m.stop()
			time.Sleep(fixture.Day)
		}
		require.Less(t, len(names(t, b, "snapshots/")), 8)
	})
}

// crowded lists a million further segments, at 100 ms for each 1,000.
type crowded struct{ leat.Bucket }

func (b crowded) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for name, err := range b.Bucket.List(ctx, prefix) {
			if !yield(name, err) {
				return
			}
		}
		for i := 0; prefix == "segments/" && i < 1e6 && yield(fmt.Sprintf("segments/%020d/%020d-%016x", 1000, i, i), ctx.Err()); i++ {
			if i%1000 == 0 {
				time.Sleep(100 * time.Millisecond)
			}
		}
	}
}

func TestStartDoesNotListAllSegments(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, _ := tiered(t, b, 10, 3000)
		m.stop()
		m.remote.Bucket = crowded{m.bucket}
		require.NoError(t, m.start().waitBackup(2*time.Second))
	})
}

// preceded lists 25,000 further segments before the real ones.
type preceded struct{ leat.Bucket }

func (b preceded) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		for i := 0; prefix == "segments/" && i < 25_000; i++ {
			if !yield(fmt.Sprintf("segments/%020d/%020d-%016x", 0, i, i), nil) {
				return
			}
		}
		b.Bucket.List(ctx, prefix)(yield)
	}
}

func TestShortRunsListAllSegmentsInTurns(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, _ := tiered(t, b, 10, 3000)
		m.stop()
		m.remote.Bucket = preceded{m.bucket}
		listed := 0
		m.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error {
			if r.Name == "segments/" {
				listed++
			}
			return nil
		})
		for _, want := range []int{0, 0, 1, 1} {
			m.start().stop()
			require.Equal(t, want, listed)
		}
	})
}

var tricklePause = flag.Duration("leat.trickle", 10*time.Second, "the time between the records of TestCostOfATrickle")

// TestCostOfATrickle is a benchmark of a month on virtual time, which needs a testing.T. The upload's interval is scaled with
// the time between the records.
func TestCostOfATrickle(t *testing.T) {
	testenv.SoakOnly(t, "writes for a month")
	for _, c := range []struct {
		name      string
		records   time.Duration // in each interval
		retention time.Duration
	}{{"default", 1, 7 * fixture.Day}, {"minute", 60, 7 * fixture.Day}, {"forever", 60, leat.Forever}} {
		t.Run(c.name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T, b *leattest.Bucket) {
				m, n := keeper(t, b), int(30*fixture.Day / *tricklePause)
				m.config.TopicDefaults.Retention, m.config.RetentionCheckInterval, m.config.MemTableBytes = c.retention, 6*time.Hour, 0
				m.remote.Interval = c.records**tricklePause - time.Millisecond
				cost := m.bill()
				m.config.Dir, m.config.InMemory = "", true // a disk that can crash copies a file at each fsync
				m.Log = fixture.Open(t, m.config)
				fixture.CreateTopic(t, m.Log, "events", leat.TopicConfig{Partitions: 24})
				m.trickle(n, *tricklePause)
				r, data := m.Metrics().Remote, float64(100*n)
				t.Logf("%.0f MB of values: uploaded %.2f times that, of which %.2f in %d snapshots; %d PUTs, %d LISTs, %d GETs", data/1e6,
					float64(r.BackupBytes)/data, float64(cost.snapshotBytes.Load())/data, r.Snapshots, cost.puts.Load(), cost.lists.Load(), cost.gets.Load())
				require.LessOrEqual(t, float64(r.BackupBytes)/data, 10.0)
			})
		})
	}
}
