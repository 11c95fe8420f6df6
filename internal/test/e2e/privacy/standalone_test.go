package privacy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

const dir = "/data"

func config(disk *faultdisk.Disk) leat.Config {
	cfg := leat.Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)}
	seam.Of(&cfg).FS, seam.Of(&cfg).ApartBytes = disk.FS(), apartBytes
	return cfg
}

func standalone(t *testing.T, test func(t *testing.T, l *leat.Log, disk *faultdisk.Disk)) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		disk.UseUnixRules() // the search opens files
		test(t, fixture.Open(t, config(disk)), disk)
	})
}

func TestEraseRemovesEveryKindOfDeletedData(t *testing.T) {
	for _, flush := range []bool{false, true} {
		standalone(t, func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) {
			d := writeData(t, l, func() {
				if flush {
					require.NoError(t, fixture.Store(l).Flush())
				}
			})
			d.deleted.requireAll(t, disk.FS(), dir)
			d.delete(l)
			stop := load(t, l)
			defer stop()
			var steps []string
			res, err := l.Erase(t.Context(), func(p leat.EraseProgress) { steps = append(steps, p.Step) })
			require.NoError(t, err)
			require.Empty(t, d.deleted.in(t, disk.FS(), dir))
			require.Empty(t, res.Tombstones)
			require.NotEmpty(t, steps)
			stop()
			d.kept.requireAll(t, disk.FS(), dir)
			d.requireIntact(l)
			require.EqualValues(t, 1, fixture.Server(l).Metrics().Storage.Erasures)
		})
	}
}

func TestEraseOnRealFilesAndInANewCheckpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := leat.Config{Dir: t.TempDir()}
		l := fixture.Open(t, cfg)
		d := writeData(t, l, func() { require.NoError(t, fixture.Store(l).Flush()) })
		d.delete(l)
		erase(t, l)
		checkpoint := t.TempDir() + "/checkpoint"
		require.NoError(t, fixture.Server(l).Checkpoint(t.Context(), checkpoint))
		require.NoError(t, fixture.Close(l))
		for _, cfg.Dir = range []string{cfg.Dir, checkpoint} {
			require.Empty(t, d.deleted.in(t, vfs.Default, cfg.Dir))
			d.requireIntact(fixture.Open(t, cfg))
		}
	})
}

// Flushes, Pebble's compactions and readers leave the versions of a key in any level and file.
func TestEraseAfterRandomHistory(t *testing.T) {
	for seed := range uint64(testenv.Size(3, 100)) {
		standalone(t, func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) {
			random, all := rand.New(rand.NewPCG(uint64(testenv.Seed()), seed)), markers{}
			cfg := table(leat.AtOnce)
			cfg.Partitions = 3
			topic, rows := fixture.CreateTopic(t, l, "rows", cfg), make(map[string][]byte)
			for step := range 150 {
				keys := slices.Sorted(maps.Keys(rows))
				switch n := random.IntN(20); {
				case n < 12:
					key := string(all.new(fmt.Sprint("key ", step), 0))
					if n < 5 && len(keys) > 0 {
						key = keys[random.IntN(len(keys))]
					}
					rows[key] = all.new(fmt.Sprint("value ", step), sizes[random.IntN(len(sizes))])
					put(t, l, "rows", []byte(key), rows[key])
				case n < 16 && len(keys) > 0:
					key := keys[random.IntN(len(keys))]
					view := fixture.Store(l).RowView()
					time.AfterFunc(time.Duration(random.IntN(3))*time.Second, func() { _ = view.Close() }) // the Log may have closed it
					put(t, l, "rows", []byte(key), nil)
					delete(rows, key)
				case n < 19:
					require.NoError(t, fixture.Store(l).Flush())
				default:
					require.NoError(t, fixture.OnlyError(topic.Compact(t.Context())))
				}
				if step%50 != 49 {
					continue
				}
				erase(t, l)
				live := fmt.Sprintf("%s", rows)
				var want []string
				for id, what := range all {
					if strings.Contains(live, id) {
						want = append(want, what)
					}
				}
				found := all.in(t, disk.FS(), dir)
				require.ElementsMatch(t, want, slices.Collect(maps.Keys(found)), "seed %d: %v", seed, found)
			}
		})
	}
}

func TestEraseReportsKeptTombstones(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) {
		fixture.CreateTopic(t, l, "rows", table(0))
		m := markers{}
		key := m.new("key", 0)
		put(t, l, "rows", key, m.new("value", 0))
		put(t, l, "rows", key, nil)
		until := time.Now().Add(24 * time.Hour)
		res := erase(t, l)
		require.Len(t, res.Tombstones, 1)
		require.WithinDuration(t, until, res.Tombstones[0].Until, time.Second)
		require.Equal(t, leat.KeptTombstones{Topic: "rows", Count: 1, Until: res.Tombstones[0].Until}, res.Tombstones[0])
		require.Equal(t, []string{"key"}, slices.Collect(maps.Keys(m.in(t, disk.FS(), dir))))

		time.Sleep(time.Until(res.Tombstones[0].Until))
		require.Empty(t, erase(t, l).Tombstones)
		require.Empty(t, m.in(t, disk.FS(), dir))
	})
}

func TestEraseFailsWhileMinCompactionLagKeepsAValue(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) {
		cfg, m := table(0), markers{}
		cfg.MinCompactionLag = time.Hour
		fixture.CreateTopic(t, l, "rows", cfg)
		put(t, l, "rows", []byte("k"), m.new("value", 0))
		erase(t, l)
		put(t, l, "rows", []byte("k"), nil)
		_, err := l.Erase(t.Context(), nil)
		require.ErrorAs(t, err, new(*leat.EraseError))
		require.ErrorContains(t, err, `topic "rows" partition 0: min.compaction.lag.ms keeps the values of 1 deleted keys`)
		require.Contains(t, fmt.Sprint(fixture.Server(l).Alerts()), "erasure is incomplete")
		require.EqualValues(t, 1, fixture.Server(l).Metrics().Storage.ErasureErrors)

		for i := range 15 { // later deletions are not part of the request
			time.Sleep(10 * time.Minute)
			put(t, l, "rows", []byte{byte(i)}, []byte("v"))
			put(t, l, "rows", []byte{byte(i)}, nil)
		}
		require.Empty(t, fixture.Server(l).Alerts())
		require.Empty(t, m.in(t, disk.FS(), dir))
	})
}

func TestEraseRemovesACanceledJobThatIsBlocked(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) {
		m, ctx := markers{}, t.Context()
		fixture.CreateTopic(t, l, "jobs", leat.TopicConfig{CleanupPolicy: leat.Compact})
		require.NoError(t, l.AlterQueue(ctx, "mail", func(c *leat.QueueConfig) { c.OrderByKey = true }))
		for _, v := range [][]byte{[]byte("a"), []byte("b"), m.new("canceled", 0), []byte("d")} {
			produce(t, l, leat.Uncompressed, leat.Record{Topic: "jobs", Key: []byte("k"), Value: v})
		}
		workFor := func(d time.Duration, outcome error) (values []string) {
			ctx, stop := context.WithTimeout(ctx, d)
			defer stop()
			err := l.Work(ctx, "mail", []string{"jobs"}, func(_ context.Context, j *leat.Job) error {
				values = append(values, string(j.Value))
				return outcome
			})
			require.True(t, err == nil || errors.Is(err, context.DeadlineExceeded), err)
			return values
		}
		workFor(3*time.Second, leat.RetryAfter(10*time.Minute, errors.New("later")))
		_, err := l.CancelJob(ctx, "mail", leat.JobID{Topic: "jobs", Offset: 2})
		require.NoError(t, err)
		erase(t, l)
		require.Empty(t, m.in(t, disk.FS(), dir))
		require.Equal(t, []string{"a", "b", "d"}, workFor(11*time.Minute, nil))
	})
}

func TestEraseWaitsForWhatStillUsesTheData(t *testing.T) {
	for step, use := range map[string]func(t *testing.T, l *leat.Log, value []byte, using func()){
		"waiting for readers": func(t *testing.T, l *leat.Log, value []byte, using func()) {
			rows, err := l.Table(t.Context(), "rows")
			require.NoError(t, err)
			put(t, l, "rows", []byte("k"), value)
			require.NoError(t, l.View(t.Context(), func(tx *leat.Tx) error {
				_, _, err := tx.Get(rows, []byte("k"))
				put(t, l, "rows", []byte("k"), nil)
				using()
				return err
			}))
		},
		"waiting for the jobs of deleted records": func(t *testing.T, l *leat.Log, value []byte, using func()) {
			fixture.Produce(t, l, "jobs", 0, string(value))
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			_ = l.Work(ctx, "mail", []string{"jobs"}, func(_ context.Context, j *leat.Job) error { // ends with ctx
				if j.Attempt == 1 {
					return fmt.Errorf("the retry has a copy")
				}
				defer stop()
				err := fixture.Partition(t, l, "jobs", 0).DeleteRecords(ctx, 1)
				using()
				return err
			})
		},
	} {
		standalone(t, func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) {
			fixture.CreateTopic(t, l, "rows", table(0))
			fixture.CreateTopic(t, l, "jobs", leat.TopicConfig{})
			m, last := markers{}, ""
			var err error
			use(t, l, m.new("value", 0), func() {
				ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
				defer cancel()
				var other sync.WaitGroup // on this goroutine, Erase would fail at once
				other.Go(func() { _, err = l.Erase(ctx, func(p leat.EraseProgress) { last = p.Step }) })
				other.Wait()
			})
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.Equal(t, step, last)
			time.Sleep(time.Minute) // the erasure continues without its caller
			require.Empty(t, m.in(t, disk.FS(), dir))
		})
	}
}

func TestEraseResumesAfterACrash(t *testing.T) {
	for syncs := 2; syncs < 150; syncs++ { // the first makes the request durable
		if syncs > 8 && syncs%testenv.Size(29, 1) != 0 { // the early ones fall between the compactions
			continue
		}
		synctest.Test(t, func(t *testing.T) {
			disk := faultdisk.New(uint64(syncs))
			l, err := leat.Open(t.Context(), config(disk))
			require.NoError(t, err)
			d := writeData(t, l, func() {})
			d.delete(l)
			time.Sleep(10 * time.Second)
			disk.AtSync(syncs, func() { disk.Crash(50) })
			_, _ = l.Erase(t.Context(), nil) // a crash may or may not have happened
			_ = l.Close()
			disk.AtSync(0, nil)

			disk.UseUnixRules()
			l = fixture.Open(t, config(disk))
			time.Sleep(time.Minute)
			require.Empty(t, d.deleted.in(t, disk.FS(), dir), "after %d fsyncs", syncs)
			d.requireIntact(l)
		})
	}
}

func TestCloseEndsErase(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, _ *faultdisk.Disk) {
		fixture.Store(l).RowView() // keeps the erasure waiting
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		closed := make(chan error, 1)
		time.AfterFunc(time.Second, func() { closed <- l.Close() })
		require.ErrorIs(t, fixture.OnlyError(l.Erase(t.Context(), nil)), leat.ErrClosed)
		require.NoError(t, <-closed)
		for range 100_000 { // the cancellation races with the first poll
			require.ErrorIs(t, fixture.OnlyError(l.Erase(t.Context(), nil)), leat.ErrClosed)
		}
	})
}

func TestEraseKeepsTheBackupRestorable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		disk.UseUnixRules()
		cfg := config(disk)
		cfg.Remote = &leat.RemoteConfig{Bucket: leattest.NewBucket()}
		l := fixture.Open(t, cfg)
		d := writeData(t, l, func() {})
		d.delete(l)
		erase(t, l)
		require.Empty(t, d.deleted.in(t, disk.FS(), dir))
		require.NoError(t, fixture.Close(l))
		seam.Of(&cfg).FS = faultdisk.New(2).FS()
		d.requireIntact(fixture.Open(t, cfg))
	})
}

func TestMaxCompactionLagErasesWithoutACall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		disk.UseUnixRules()
		l := fixture.Open(t, config(disk))
		others := fixture.CreateTopic(t, l, "others", leat.TopicConfig{CleanupPolicy: leat.Compact, SegmentAge: leat.Forever})
		produce(t, l, leat.Uncompressed, leat.Record{Topic: "others", Key: []byte("k"), Value: []byte("1")}, leat.Record{Topic: "others", Key: []byte("k"), Value: []byte("2")})
		time.Sleep(2 * time.Hour)
		require.Zero(t, fixture.Server(l).Metrics().Storage.Erasures)

		cfg, m := table(time.Hour), markers{}
		cfg.MaxCompactionLag = time.Hour
		fixture.CreateTopic(t, l, "rows", cfg)
		fixture.CreateTopic(t, l, "gone", leat.TopicConfig{MaxCompactionLag: time.Hour})
		for _, size := range sizes {
			key := m.new("key", 0)
			put(t, l, "rows", key, m.new("value", size))
			fixture.Produce(t, l, "gone", 0, string(m.new("deleted topic", size)))
			require.NoError(t, fixture.Store(l).Flush())
			put(t, l, "rows", key, nil)
		}
		time.Sleep(time.Minute)
		require.NoError(t, l.DeleteTopic(t.Context(), "gone"))
		for range 3 { // no run of the program is as long as the lag
			require.NoError(t, fixture.Close(l))
			l = fixture.Open(t, config(disk))
			time.Sleep(20 * time.Minute)
		}
		require.Equal(t, []string{"key"}, slices.Collect(maps.Keys(m.in(t, disk.FS(), dir))))
		time.Sleep(2 * time.Hour)
		require.Empty(t, m.in(t, disk.FS(), dir))
		require.Len(t, fixture.CommittedValues(t, l, others.Name()), 2)

		time.Sleep(2 * time.Hour)
		runs := fixture.Server(l).Metrics().Storage.Erasures
		time.Sleep(5 * time.Hour)
		require.Equal(t, runs, fixture.Server(l).Metrics().Storage.Erasures, "an unchanged topic costs nothing")
	})
}
