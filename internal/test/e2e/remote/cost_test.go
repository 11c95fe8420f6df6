package remote

import (
	"context"
	"fmt"
	"io"
	"iter"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// billed counts requests as S3 does, which lists a page of names in each.
type billed struct {
	leat.Bucket
	puts, gets, lists, manifests, snapshotBytes atomic.Int64
	deletes, readBytes, listedBytes             atomic.Int64
	listedLogNames                              atomic.Int64
	link                                        *thinLink // if set, it carries the listings
}

// nameBytes is about the size of an object's entry in a listing of S3.
const nameBytes = 280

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
	body, err := b.Bucket.Read(ctx, name, offset, length)
	if err != nil {
		return nil, err
	}
	return billedBody{body, &b.readBytes}, nil
}

type billedBody struct {
	io.ReadCloser
	bytes *atomic.Int64
}

func (b billedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.bytes.Add(int64(n))
	return n, err
}

func (b *billed) Delete(ctx context.Context, name string) error {
	b.deletes.Add(1)
	return b.Bucket.Delete(ctx, name)
}

func (b *billed) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		var page []string
		began, size := time.Now(), bucket.PageSize(ctx)
		send := func(err error) bool {
			b.lists.Add(1)
			if prefix == "log/" {
				b.listedLogNames.Add(int64(len(page)))
			}
			for left := nameBytes * len(page); left > 0 && err == nil; left -= packetBytes {
				if b.listedBytes.Add(int64(min(left, packetBytes))); b.link != nil {
					err = b.link.carry(ctx, min(left, packetBytes), began)
					_, _ = io.Copy(io.Discard, bucket.ReportProgress(ctx, io.NopCloser(strings.NewReader("packet"))))
				}
			}
			if err != nil {
				yield("", err)
				return false
			}
			for ; len(page) > 0; page = page[1:] {
				if !yield(page[0], nil) {
					return false
				}
			}
			return true
		}
		for name, err := range b.Bucket.List(ctx, prefix) {
			if (err != nil || len(page) == size) && !send(err) {
				return
			}
			page = append(page, name)
		}
		send(nil)
	}
}

func (m *machine) bill() *billed {
	b := &billed{Bucket: m.remote.Bucket}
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

func TestShortRunsListAllSegmentsInRotation(t *testing.T) {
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

func TestIdleVerificationDownloadsLittle(t *testing.T) {
	testenv.Sequential(t)
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		cost := m.bill()
		m.start().write(30, 500_000)
		time.Sleep(3 * time.Hour)
		cost.readBytes.Store(0)
		time.Sleep(fixture.Day)
		require.InDelta(t, 6<<20, cost.readBytes.Load(), 2<<20)
	})
}

func TestListingsDoNotGrowWithAPostponedLog(t *testing.T) {
	testenv.Sequential(t)
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := keeper(t, b)
		cost := m.bill()
		m.postpone()
		for i, snapshots := 0, int64(0); snapshots != m.Metrics().Remote.Snapshots; i++ { // the first compaction has no fixed time
			require.Less(t, i, 10)
			snapshots = m.Metrics().Remote.Snapshots
			m.trickle(26, 5*time.Minute)
		}
		m.trickle(600, 2*time.Second)
		cost.listedLogNames.Store(0)
		m.trickle(24, 10*time.Minute)
		require.InDelta(t, 400, cost.listedLogNames.Load(), 150, "four verifications list about 100 names each, of more than 600")

		damage(t, b, names(t, b, "log/")[333], true)
		time.Sleep(fixture.Day)
		require.NotZero(t, m.Metrics().Remote.VerifyErrors)
		require.Equal(t, m.write(1, 100), restoredEnd(t, b, time.Time{}))
	})
}
