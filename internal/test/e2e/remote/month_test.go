package remote

import (
	"context"
	"flag"
	"fmt"
	"io"
	"iter"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// These tests are benchmarks on virtual time, which needs a testing.T.

// sharded is a bucket that lists its first names without sorting a week of log objects.
type sharded struct {
	mu     sync.Mutex
	stems  []string // sorted
	shards []*leattest.Bucket
}

func (b *sharded) shard(name string) *leattest.Bucket {
	stem, _, _ := strings.Cut(name, "/")
	if stem == "log" {
		stem = name[:len(name)-3]
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	i, ok := slices.BinarySearch(b.stems, stem)
	if !ok { // Clip leaves a listing its slices
		b.stems, b.shards = slices.Insert(slices.Clip(b.stems), i, stem), slices.Insert(slices.Clip(b.shards), i, leattest.NewBucket())
	}
	return b.shards[i]
}

func (b *sharded) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	return b.shard(name).Create(ctx, name, r, size)
}

func (b *sharded) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	return b.shard(name).Read(ctx, name, offset, length)
}

func (b *sharded) Delete(ctx context.Context, name string) error {
	return b.shard(name).Delete(ctx, name)
}

func (b *sharded) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		b.mu.Lock()
		stems, shards := b.stems, b.shards
		b.mu.Unlock()
		for i, stem := range stems {
			if !strings.HasPrefix(stem, prefix) && !strings.HasPrefix(prefix, stem) {
				continue
			}
			for name, err := range shards[i].List(ctx, prefix) {
				if !yield(name, err) || err != nil {
					return
				}
			}
		}
	}
}

var trickleDays = flag.Int("leat.days", 30, "the duration of TestCostOfATrickle")

func TestCostOfATrickle(t *testing.T) {
	testenv.SoakOnly(t, "writes a record each second for a month")
	for _, c := range []struct {
		name                string
		interval, retention time.Duration
		records             int // in each commit, as one batch each
	}{{"second", 0, 7 * fixture.Day, 1}, {"minute", time.Minute, 7 * fixture.Day, 24}, {"forever", time.Minute, leat.Forever, 24}} {
		t.Run(c.name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T, _ *leattest.Bucket) {
				cost, n := &billed{Bucket: new(sharded)}, *trickleDays*86_400
				l := fixture.Open(t, leat.Config{InMemory: true, RetentionCheckInterval: 6 * time.Hour, CompactionInterval: time.Hour,
					Remote: &leat.RemoteConfig{Bucket: cost, Interval: c.interval, Name: "store-17:/var/lib/leat"}})
				fixture.CreateTopic(t, l, "events", leat.TopicConfig{Partitions: 24, Retention: c.retention})
				p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
				require.NoError(t, err)
				random := rand.NewChaCha8([32]byte{})
				for i, records := 0, make([]leat.Record, c.records); i < n; i += c.records {
					for j := range records {
						records[j] = leat.Record{Topic: "events", Partition: int32((i + j) % 24), Value: make([]byte, 100)}
						_, _ = random.Read(records[j].Value) // cannot fail
					}
					_, err := p.ProduceSync(context.Background(), records...)
					require.NoError(t, err)
					time.Sleep(time.Duration(c.records)*time.Second + time.Microsecond) // no two commits share an upload at the default
					if done := i + c.records; done%86_400 == 0 {
						t.Logf("day %d: %d bytes uploaded, %d in snapshots", done/86_400, l.Metrics().Remote.BackupBytes, cost.snapshotBytes.Load())
					}
				}
				r, data := l.Metrics().Remote, float64(100*n)
				t.Logf("%.0f MB of values: uploaded %.2f times that, of which %.2f in %d snapshots; read %.2f, listed %.2f; %d PUTs, %d LISTs, %d GETs",
					data/1e6, float64(r.BackupBytes)/data, float64(cost.snapshotBytes.Load())/data, r.Snapshots,
					float64(cost.readBytes.Load())/data, float64(cost.listedBytes.Load())/data, cost.puts.Load(), cost.lists.Load(), cost.gets.Load())
				require.Zero(t, r.BackupErrors)
				require.LessOrEqual(t, float64(r.BackupBytes)/data, 10.0)
			})
		})
	}
}

// collecting sends the requests of collections to their own bill.
type collecting struct {
	leat.Bucket
	bill *billed
}

func (b collecting) route() leat.Bucket {
	callers := make([]uintptr, 64)
	for frames, more := runtime.CallersFrames(callers[:runtime.Callers(0, callers)]), true; more; {
		var f runtime.Frame
		if f, more = frames.Next(); strings.HasSuffix(f.File, "/collect.go") {
			return b.bill
		}
	}
	return b.Bucket
}

func (b collecting) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	return b.route().Create(ctx, name, r, size)
}

func (b collecting) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	return b.route().Read(ctx, name, offset, length)
}

func (b collecting) Delete(ctx context.Context, name string) error {
	return b.route().Delete(ctx, name)
}

func (b collecting) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return b.route().List(ctx, prefix)
}

// TestCostOfCollection lets the same amount expire each day from windows of different lengths.
func TestCostOfCollection(t *testing.T) {
	testenv.SoakOnly(t, "writes for weeks")
	for _, window := range []int{1, 7} {
		t.Run(fmt.Sprint(window), func(t *testing.T) {
			runInBubble(t, func(t *testing.T, b *leattest.Bucket) {
				const days = 5
				cost, retention := &billed{Bucket: b}, time.Duration(window)*fixture.Day
				l := fixture.Open(t, leat.Config{RetentionCheckInterval: -1, CompactionInterval: time.Hour, MemTableBytes: 1 << 20,
					Remote: &leat.RemoteConfig{Bucket: collecting{b, cost}, Retention: retention}})
				config := allTiered
				config.Retention = fixture.Day
				topic := fixture.CreateTopic(t, l, "s", config)
				write := func(days, records int) (requests, bytes, deletes int64) {
					for range 24 * days {
						fill(t, l, "s", records, 1000)
						time.Sleep(time.Hour)
						_, err := topic.ApplyRetention(t.Context())
						require.NoError(t, err)
					}
					return cost.puts.Swap(0) + cost.gets.Swap(0) + cost.lists.Swap(0), cost.readBytes.Swap(0) + cost.listedBytes.Swap(0), cost.deletes.Swap(0)
				}
				write(window+3, 1)
				requests, bytes, deletes := write(days, 1)
				held := len(names(t, b, ""))
				require.NotEmpty(t, names(t, b, "segments/"))
				write(2, 0) // the records expire
				time.Sleep(retention + 2*fixture.Day)
				left := names(t, b, "")
				t.Logf("%d objects; each day %d deletions, %d other requests and %d bytes; %d objects are left", held, deletes/days, requests/days, bytes/days, len(left))
				require.Positive(t, deletes)
				require.Less(t, requests, 8*deletes)
				require.Empty(t, names(t, b, "segments/"))
				require.Len(t, names(t, b, "snapshots/"), 1)
				files := names(t, b, "files/")
				require.Less(t, len(left)-len(files), 10, "%v", left)
				require.NoError(t, l.Close())
				var needed sync.Map
				c := newMachine(t, b, "copy")
				c.bucket.SetFault(func(_ context.Context, r leattest.BucketRequest) error { needed.Store(r.Name, nil); return nil })
				require.NoError(t, c.restore(time.Time{}))
				for _, name := range files {
					_, ok := needed.Load(name)
					require.True(t, ok, "no restore reads %s", name)
				}
			})
		})
	}
}
