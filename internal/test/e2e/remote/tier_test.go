package remote

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// allTiered moves every record within a minute.
var allTiered = leat.TopicConfig{RemoteStorage: true, LocalRetention: time.Second, SegmentAge: time.Second, Retention: leat.Forever}

// tiered returns a machine whose topic "s" is entirely in the bucket, and the end of that topic.
func tiered(t *testing.T, b *leattest.Bucket, batches, size int) (*machine, leat.Offset) {
	m := newMachine(t, b, "a").start()
	fixture.CreateTopic(t, m.Log, "s", allTiered)
	end := fill(t, m.Log, "s", batches, size)
	time.Sleep(time.Minute)
	require.GreaterOrEqual(t, m.Metrics().Remote.TieredBytes, int64(batches*size))
	m.stop() // empties the caches
	require.GreaterOrEqual(t, m.start().Metrics().Remote.TieredBytes, int64(batches*size), "before the first pass")
	require.NoError(t, m.WaitBackup(t.Context())) // the verification reads segments too
	return m, end
}

// onDownload returns a fault for the reads of segments.
func onDownload(fault func(ctx context.Context) error) func(context.Context, leattest.BucketRequest) error {
	return func(ctx context.Context, r leattest.BucketRequest) error {
		if r.Op == "read" && strings.HasPrefix(r.Name, "segments/") {
			return fault(ctx)
		}
		return nil
	}
}

func slowly(d time.Duration) func(context.Context, leattest.BucketRequest) error {
	return onDownload(func(ctx context.Context) error {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
		return ctx.Err()
	})
}

func kafkaClient(t *testing.T, l *leat.Log, opts ...kgo.Opt) *kgo.Client {
	addr, dial := leattest.ServeKafkaInMemory(t, l)
	return fixture.NewKafkaClient(t, addr, append(opts, kgo.Dialer(dial))...)
}

func TestTieringFreesTheDisk(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		fixture.CreateTopic(t, m.Log, "s", leat.TopicConfig{RemoteStorage: true, LocalRetentionBytes: 1 << 20})
		end := fill(t, m.Log, "s", 80, 250_000)
		time.Sleep(time.Hour)
		require.InDelta(t, 19_000_000, m.Metrics().Remote.TieredBytes, 300_000)
		files, err := m.disk.Files(dataDir+"/values", "")
		require.NoError(t, err)
		require.Less(t, len(files), 8)
		require.Equal(t, end, m.end("s"))

		m.kill()
		m.disk.Wipe()
		m.bucket.SetFault(onDownload(func(context.Context) error { return errors.New("a restore needs no segment") }))
		m.start().bucket.SetFault(nil)
		require.Equal(t, end, m.end("s"))
	})
}

func TestRemoteReadBlocksNothingElse(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		ctx := t.Context()
		m, end := tiered(t, b, 20, 5000)
		fill(t, m.Log, "local", 1, 100)
		m.bucket.SetFault(slowly(10 * time.Second))
		c := fixture.NewConsumer(t, m.Log, leat.Assign("s"), leat.Assign("local"), leat.StartAt(leat.Earliest))
		k := kafkaClient(t, m.Log, kgo.ConsumeTopics("s", "local"))
		defer k.Close()
		began := time.Now()
		rs, err := c.Poll(ctx, 100)
		require.NoError(t, err)
		require.Equal(t, "local", rs[0].Topic)
		require.Equal(t, "local", k.PollFetches(ctx).Records()[0].Topic)
		fill(t, m.Log, "s", 1, 100)
		_, err = fixture.Topic(t, m.Log, "s").ApplyRetention(ctx)
		require.NoError(t, err)
		require.Less(t, time.Since(began), time.Second)

		for next := leat.Offset(0); next <= end; {
			rs, err = c.Poll(ctx, 100)
			require.NoError(t, err)
			for _, r := range rs {
				require.Equal(t, value(next, len(r.Value)), r.Value)
				next++
			}
		}
		for next := leat.Offset(0); next <= end; {
			fetches := k.PollFetches(ctx)
			require.NoError(t, fetches.Err())
			for _, r := range fetches.Records() {
				require.Equal(t, value(next, len(r.Value)), r.Value)
				next++
			}
		}
	})
}

func TestSequentialReadIsAhead(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, end := tiered(t, b, 200, 8000)
		segments, _ := b.Size("segments/")
		var downloads atomic.Int64
		m.bucket.SetFault(onDownload(func(context.Context) error {
			downloads.Add(1)
			time.Sleep(time.Second)
			return nil
		}))
		began := time.Now()
		require.Equal(t, end, m.end("s"))
		require.EqualValues(t, segments, downloads.Load())
		require.Less(t, time.Since(began), time.Duration(segments)*time.Second/2)
	})
}

func TestMoreReadersThanTheCacheHolds(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		const topics = 100
		m := newMachine(t, b, "a").start()
		for i := range topics {
			fixture.CreateTopic(t, m.Log, fmt.Sprint("t", i), allTiered)
			fill(t, m.Log, fmt.Sprint("t", i), 2, 1000)
		}
		time.Sleep(time.Minute)
		m.stop()
		var downloads, running, most atomic.Int64
		require.NoError(t, m.start().WaitBackup(t.Context()))
		m.bucket.SetFault(onDownload(func(context.Context) error {
			downloads.Add(1)
			most.Store(max(most.Load(), running.Add(1)))
			defer running.Add(-1)
			time.Sleep(time.Second)
			return nil
		}))
		var all sync.WaitGroup
		for i := range topics {
			all.Go(func() { require.EqualValues(t, 2, m.end(fmt.Sprint("t", i))) })
		}
		all.Wait()
		require.EqualValues(t, topics, downloads.Load())
		require.LessOrEqual(t, most.Load(), int64(64))
	})
}

func TestUnavailableSegmentIsRetriable(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		ctx := t.Context()
		m, end := tiered(t, b, 20, 5000)
		name := names(t, b, "segments/")[0]
		for _, remove := range []bool{true, false} {
			repair := damage(t, b, name, remove)
			time.Sleep(time.Minute)
			_, to, err := read(ctx, m.Log, "s")
			require.ErrorIs(t, err, leat.ErrRemote)
			require.NotErrorIs(t, err, leat.ErrCorrupt)
			require.ErrorContains(t, err, name)
			require.Zero(t, to)
			repair()
		}
		require.Zero(t, m.Metrics().Storage.Damages)

		m.bucket.SetFault(down)
		time.AfterFunc(time.Minute, func() { m.bucket.SetFault(nil) })
		var all sync.WaitGroup
		until := func(n leat.Offset) (context.Context, func()) {
			ctx, cancel := context.WithCancel(ctx)
			var calls atomic.Int64
			return ctx, func() {
				if calls.Add(1) == int64(n) {
					cancel()
				}
			}
		}
		all.Go(func() {
			ctx, count := until(end)
			require.ErrorIs(t, m.Process(ctx, "p", []string{"s"}, func(*leat.Tx, leat.Record) error { count(); return nil }), context.Canceled)
		})
		all.Go(func() {
			ctx, count := until(end)
			_ = m.Work(ctx, "w", []string{"s"}, func(context.Context, *leat.Job) error { count(); return nil })
			require.Error(t, ctx.Err(), "Work has ended early")
		})
		k := kafkaClient(t, m.Log, kgo.ConsumeTopics("s"), kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()))
		defer k.Close()
		fetches := k.PollFetches(ctx)
		require.NoError(t, fetches.Err())
		require.Zero(t, fetches.Records()[0].Offset)
		all.Wait()
	})
}

func TestQueueRetriesTieredJobs(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, end := tiered(t, b, 200, 5000)
		m.bucket.SetFault(slowly(time.Second))
		w, err := m.NewWorker(t.Context(), "jobs", []string{"s"})
		require.NoError(t, err)
		synctest.Wait() // for the snapshot that follows Open
		before := m.bucket.Requests()
		q, err := m.DescribeQueue(t.Context(), "jobs")
		require.NoError(t, err)
		require.EqualValues(t, end, q.Ready)
		require.Equal(t, before, m.bucket.Requests())
		for done := leat.Offset(0); done < end; {
			jobs, err := w.Take(t.Context(), 50)
			require.NoError(t, err)
			for _, j := range jobs {
				require.Equal(t, value(j.Offset, 5000), j.Value)
				var outcome error
				if j.Attempt == 1 && j.Offset%20 == 0 {
					outcome = leat.RetryAfter(time.Second, errDown)
				} else {
					done++
				}
				require.NoError(t, w.Finish(t.Context(), outcome, j))
			}
		}
	})
}

func TestLookupsInTieredRecords(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		ctx, m := t.Context(), newMachine(t, b, "a").start()
		fixture.CreateTopic(t, m.Log, "s", leat.TopicConfig{RemoteStorage: true, LocalRetention: time.Hour, SegmentAge: time.Second})
		began := time.Now()
		for range 10 {
			fill(t, m.Log, "s", 10, 1000)
			time.Sleep(time.Minute)
		}
		time.Sleep(2 * time.Hour)
		m.stop()
		fill(t, m.start().Log, "s", 5, 100)
		m.bucket.SetFault(slowly(time.Second))
		at, _, err := fixture.Partition(t, m.Log, "s", 0).OffsetForTime(ctx, began.Add(90*time.Second))
		require.NoError(t, err)
		require.EqualValues(t, 20, at)
		k := kafkaClient(t, m.Log)
		defer k.Close()
		adm := kadm.NewClient(k)
		for want, list := range map[int64]func(context.Context, ...string) (kadm.ListedOffsets, error){
			0: adm.ListStartOffsets, 99: adm.ListLatestRemoteOffsets, 100: adm.ListLocalLogStartOffsets,
			80: func(ctx context.Context, topics ...string) (kadm.ListedOffsets, error) {
				return adm.ListOffsetsAfterMilli(ctx, began.Add(8*time.Minute).UnixMilli(), topics...)
			},
		} {
			listed, err := list(ctx, "s")
			require.NoError(t, err)
			require.Equal(t, want, listed["s"][0].Offset)
		}
	})
}

func TestExpiredSegmentsAreDeletedAfterTheWindow(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		m.remote.Retention = 3 * time.Hour
		m.start()
		config := allTiered
		config.Retention = 2 * time.Hour
		fixture.CreateTopic(t, m.Log, "s", config)
		fixture.CreateTopic(t, m.Log, "deleted", allTiered)
		end := fill(t, m.Log, "s", 20, 5000)
		fill(t, m.Log, "deleted", 20, 5000)
		time.Sleep(time.Hour + time.Minute)
		at := time.Now()
		time.Sleep(time.Minute)
		require.NoError(t, m.DeleteTopic(t.Context(), "deleted"))
		m.bucket.SetFault(onDownload(func(context.Context) error { return errors.New("retention needs no segment") }))
		time.Sleep(2*time.Hour + 50*time.Minute)
		require.Equal(t, [2]leat.Offset{end, end}, fixture.Bounds(t, fixture.Topic(t, m.Log, "s"), 0))
		require.Zero(t, m.Metrics().Remote.TieredBytes)
		require.Equal(t, end, restoredEnd(t, b, at))
		time.Sleep(4 * time.Hour)
		require.Empty(t, names(t, b, "segments/"))
	})
}

func TestTieringWaitsForTheBucket(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		fixture.CreateTopic(t, m.Log, "s", allTiered)
		m.bucket.SetFault(down)
		end := fill(t, m.Log, "s", 20, 5000)
		time.Sleep(10 * time.Minute)
		require.NotZero(t, m.Metrics().Remote.TierErrors)
		require.Zero(t, m.Metrics().Remote.TieredBytes)
		require.Equal(t, end, m.end("s"))
		m.bucket.SetFault(nil)
		time.Sleep(time.Minute)
		require.NotZero(t, m.Metrics().Remote.TieredBytes)
		m.stop()

		m.remote.Bucket, m.remote.TakeOver = leattest.NewBucket(), true
		require.ErrorContains(t, m.open(), "tiered storage of another bucket")
		m.config.Remote = nil
		_, _, err := read(t.Context(), m.start().Log, "s")
		require.ErrorContains(t, err, "no bucket is configured")
	})
}

func TestTieredStorageProperties(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		ctx := t.Context()
		_, err := fixture.Open(t, leat.Config{}).CreateTopic(ctx, "s", allTiered)
		require.ErrorContains(t, err, "requires a bucket")
		m, end := tiered(t, b, 20, 5000)
		alter := func(change func(c *leat.TopicConfig)) error { return m.AlterTopic(ctx, "s", change) }
		require.ErrorContains(t, alter(func(c *leat.TopicConfig) { c.CleanupPolicy = leat.Compact }), "must be delete")
		require.ErrorContains(t, alter(func(c *leat.TopicConfig) { c.Table = true }), "leat.table")
		require.ErrorContains(t, alter(func(c *leat.TopicConfig) { c.Retention = time.Millisecond }), "must not exceed retention.ms")
		require.ErrorContains(t, alter(func(c *leat.TopicConfig) { c.RemoteStorage = false }), "remote.log.delete.on.disable")

		require.NoError(t, alter(func(c *leat.TopicConfig) { c.RemoteCopyDisabled = true }))
		last := fill(t, m.Log, "s", 20, 5000)
		time.Sleep(time.Minute)
		require.Zero(t, m.Metrics().Remote.MovedBytes)
		require.Equal(t, last, m.end("s"))

		require.NoError(t, alter(func(c *leat.TopicConfig) { c.RemoteStorage, c.RemoteDeleteOnDisable = false, true }))
		time.Sleep(time.Minute)
		require.Equal(t, [2]leat.Offset{end, last}, fixture.Bounds(t, fixture.Topic(t, m.Log, "s"), 0))
		require.ErrorContains(t, alter(func(c *leat.TopicConfig) { *c = leat.TopicConfig{CleanupPolicy: leat.Compact} }), "has or had")
	})
}

func TestRedriveOfTieredDeadLetters(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		ctx, m := t.Context(), newMachine(t, b, "a").start()
		end := fill(t, m.Log, "s", 20, 5000)
		w, err := m.NewWorker(ctx, "jobs", []string{"s"})
		require.NoError(t, err)
		for n := 0; n < int(end); {
			jobs, err := w.Take(ctx, 20)
			require.NoError(t, err)
			require.NoError(t, w.Finish(ctx, leat.Reject(errDown), jobs...))
			n += len(jobs)
		}
		time.Sleep(time.Second)
		q, err := m.DescribeQueue(ctx, "jobs")
		require.NoError(t, err)
		require.NoError(t, m.AlterTopic(ctx, q.Config.DeadLetterTopic, func(c *leat.TopicConfig) {
			c.RemoteStorage, c.LocalRetention, c.SegmentAge = true, time.Second, time.Second
		}))
		time.Sleep(time.Minute)
		m.stop()
		m.start().bucket.SetFault(slowly(time.Second))
		was, err := m.CancelJob(ctx, "jobs", leat.JobID{Topic: "s", Offset: end - 1})
		require.NoError(t, err)
		require.Equal(t, leat.JobDead, was)
		m.stop()
		m.start().bucket.SetFault(slowly(time.Second))
		n, err := m.Redrive(ctx, "jobs")
		require.NoError(t, err)
		require.EqualValues(t, end-1, n)
		require.NotZero(t, m.Metrics().Remote.DownloadedBytes)
	})
}

func TestTieringFreesAFullDisk(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a")
		m.disk.SetCapacity(64 << 20)
		fixture.CreateTopic(t, m.start().Log, "s", allTiered)
		m.bucket.SetFault(down)
		p, err := m.NewProducer()
		require.NoError(t, err)
		end := leat.Offset(-1)
		for err == nil {
			end++
			_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "s", Value: value(end, 500_000)})
		}
		require.ErrorIs(t, err, leat.ErrDiskFull)
		time.Sleep(time.Hour)
		m.bucket.SetFault(nil)
		time.Sleep(2 * time.Minute)
		require.False(t, m.Metrics().Storage.DiskFull)
		require.Equal(t, end+1, m.write(1, 500_000))
		require.Equal(t, end+1, restoredEnd(t, b, time.Time{}))
	})
}

func TestWaitBackupInAJob(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		fill(t, m.Log, "s", 1, 100)
		ctx, cancel := context.WithCancel(t.Context())
		result := errDown
		_ = m.Work(ctx, "jobs", []string{"s"}, func(ctx context.Context, _ *leat.Job) error { // until cancel
			defer cancel()
			result = m.WaitBackup(ctx)
			return result
		})
		require.NoError(t, result)
	})
}

func TestSlowReaderOfManyPartitionsRepeatsFewDownloads(t *testing.T) {
	const topics, batches = 100, 4
	consume := func(ctx context.Context, l *leat.Log, names []string, got func()) error {
		opts := []leat.ConsumerOption{leat.StartAt(leat.Earliest), leat.WithMaxPollRecords(1)}
		for _, name := range names {
			opts = append(opts, leat.Assign(name))
		}
		c, err := l.NewConsumer(opts...)
		if err != nil {
			return err
		}
		defer c.Close()
		for _, err := range c.Records(ctx) {
			if err != nil {
				return err
			}
			got()
		}
		return ctx.Err()
	}
	work := func(ctx context.Context, l *leat.Log, names []string, got func()) error {
		return l.Work(ctx, "q", names, func(context.Context, *leat.Job) error {
			got()
			return nil
		}, leat.WithWorkers(1))
	}
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		var names []string
		for i := range topics {
			names = append(names, fmt.Sprint("t", i))
			fixture.CreateTopic(t, m.Log, names[i], allTiered)
			fill(t, m.Log, names[i], batches, 1000)
		}
		time.Sleep(time.Minute)
		for _, read := range []func(context.Context, *leat.Log, []string, func()) error{consume, work} {
			m.stop()
			m.start().bucket.SetFault(slowly(200 * time.Millisecond))
			ctx, cancel := context.WithCancel(t.Context())
			records := 0
			_ = read(ctx, m.Log, names, func() { // ends with the cancellation, or else has too few records
				if time.Sleep(3 * time.Second); records+1 == topics*batches {
					cancel()
				}
				records++
			})
			cancel()
			require.Equal(t, topics*batches, records)
			remote := m.Metrics().Remote
			require.Less(t, remote.DownloadedBytes, int64(3*topics*batches*1000))
		}
	})
}

func TestAbandonedSegmentsMakeRoom(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, end := tiered(t, b, 2, 1000)
		var names []string
		for i := range 70 {
			names = append(names, fmt.Sprint("t", i))
			fixture.CreateTopic(t, m.Log, names[i], allTiered)
			fill(t, m.Log, names[i], 1, 1000)
		}
		time.Sleep(time.Minute)
		m.stop()
		m.start().bucket.SetFault(slowly(time.Second))
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		var all sync.WaitGroup
		for _, name := range names {
			all.Go(func() {
				_, _, err := read(ctx, m.Log, name)
				assert.ErrorIs(t, err, context.DeadlineExceeded)
			})
		}
		all.Wait()
		began := time.Now()
		require.Equal(t, end, m.end("s"))
		require.Less(t, time.Since(began), 5*time.Second)
	})
}

func TestIdleLogDeletesSegmentsOfDeletedTopic(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, _ := tiered(t, b, 20, 5000)
		time.Sleep(2 * time.Hour) // the next write starts a snapshot at once
		require.NoError(t, m.DeleteTopic(t.Context(), "s"))
		time.Sleep(27 * time.Hour)
		require.Empty(t, names(t, b, "segments/"))
	})
}

func TestOutdatedCopyOfTheBucketIsRejected(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, outdated := newMachine(t, b, "a").start(), leattest.NewBucket()
		fixture.CreateTopic(t, m.Log, "s", allTiered)
		fill(t, m.Log, "s", 20, 5000)
		require.NoError(t, m.WaitBackup(t.Context()))
		synctest.Wait()
		_, err := archive.Copy(t.Context(), b, outdated, t.TempDir(), func(int64) {})
		require.NoError(t, err)
		time.Sleep(time.Minute)
		m.kill()
		m.remote.Bucket = outdated
		require.ErrorContains(t, m.open(), "outdated copy")
		m.remote.TakeOver = true
		require.ErrorContains(t, m.start().Close(), "tiered records cannot be restored")
		m.remote.TakeOver = false
		m.start()
	})
}

// fetchCounter counts the Fetch requests of a client.
type fetchCounter struct{ atomic.Int64 }

func (c *fetchCounter) OnBrokerWrite(_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, _ error) {
	if key == int16(kmsg.Fetch) && c.Add(1) > 100 {
		time.Sleep(time.Second) // lets virtual time pass
	}
}

func TestFetchWaitsWhileTheBucketIsDown(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m, _ := tiered(t, b, 20, 5000)
		fixture.CreateTopic(t, m.Log, "idle", leat.TopicConfig{})
		m.bucket.SetFault(onDownload(func(context.Context) error { return errDown }))
		time.AfterFunc(time.Minute, func() { m.bucket.SetFault(nil) })
		var fetches fetchCounter
		k := kafkaClient(t, m.Log, kgo.ConsumeTopics("s", "idle"), kgo.ConsumeResetOffset(kgo.NoResetOffset().AtStart()), kgo.WithHooks(&fetches))
		defer k.Close()
		require.Zero(t, k.PollFetches(t.Context()).Records()[0].Offset)
		require.Less(t, fetches.Load(), int64(100))
	})
}
