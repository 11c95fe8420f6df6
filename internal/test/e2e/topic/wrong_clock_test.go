package topic

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

const wrongBy = 365 * fixture.Day

// writePerishables writes one of each kind of data that expires after a day.
func writePerishables(t *testing.T, l *leat.Log) {
	ctx := t.Context()
	fixture.CreateTopic(t, l, "events", leat.TopicConfig{Retention: fixture.Day})
	fixture.Produce(t, l, "events", 0, "paid")
	require.NoError(t, carts(t, l).Put(ctx, "k", "lamp"))
	fixture.CreateTopic(t, l, "lagged", leat.TopicConfig{CleanupPolicy: leat.Compact, MinCompactionLag: fixture.Day})
	erased := fixture.CreateTopic(t, l, "erased", leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: fixture.Day})
	p, err := l.NewProducer()
	require.NoError(t, err)
	defer p.Close()
	k := []byte("k")
	for _, r := range []leat.Record{{Topic: "lagged", Key: k, Value: k}, {Topic: "lagged", Key: k, Value: k}, {Topic: "erased", Key: k}} {
		require.NoError(t, fixture.OnlyError(p.ProduceSync(ctx, r)))
	}
	require.NoError(t, fixture.OnlyError(erased.Compact(ctx)))
	require.NoError(t, l.SetGroupOffsets(ctx, "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "events"}: {}}))
}

func carts(t *testing.T, l *leat.Log) *leat.TypedTable[string, string] {
	table, err := leat.OpenTable(t.Context(), l, "carts", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{RowTTL: fixture.Day})
	require.NoError(t, err)
	return table
}

var allPerishables = []string{"record", "row", "superseded value", "tombstone", "offset"}

// perishables triggers every deletion that a program can, and returns what is left.
func perishables(t *testing.T, l *leat.Log) (left []string) {
	ctx, table := t.Context(), carts(t, l)
	require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error {
		_, _, err := table.GetTx(tx, "k")
		return err
	}))
	require.NoError(t, fixture.OnlyError(fixture.Topic(t, l, "events").ApplyRetention(ctx)))
	require.NoError(t, fixture.OnlyError(fixture.Topic(t, l, "lagged").Compact(ctx)))
	require.NoError(t, fixture.OnlyError(fixture.Topic(t, l, "erased").Compact(ctx)))
	offsets, err := l.GroupOffsets(ctx, "g")
	require.NoError(t, err)
	for i, kept := range []bool{
		len(fixture.CommittedValues(t, l, "events")) == 1,
		fixture.Bounds(t, fixture.Topic(t, l, "carts"), 0)[1] == 1,
		len(fixture.CommittedValues(t, l, "lagged")) == 2,
		len(fixture.CommittedValues(t, l, "erased")) == 1,
		len(offsets) == 1,
	} {
		if kept {
			left = append(left, allPerishables[i])
		}
	}
	return left
}

// clockedLog is a standalone Log on a manual clock, in a synctest bubble.
type clockedLog struct {
	*leat.Log
	*leattest.Clock
	t   *testing.T
	cfg leat.Config
}

func withClockedLog(t *testing.T, test func(*testing.T, *clockedLog)) {
	synctest.Test(t, func(t *testing.T) {
		l := &clockedLog{t: t, Clock: leattest.NewClock(fixture.Start)}
		l.cfg = leat.Config{Dir: "log", Clock: l.Clock}
		seam.Of(&l.cfg).FS, l.cfg.Groups.OffsetsRetention = vfs.NewMem(), fixture.Day
		l.Log = fixture.Open(t, l.cfg)
		test(t, l)
	})
}

func (l *clockedLog) reopenAfter(d time.Duration) {
	require.NoError(l.t, fixture.Close(l.Log))
	l.Jump(d)
	l.Log = fixture.Open(l.t, l.cfg)
	synctest.Wait()
}

func (l *clockedLog) run(d time.Duration) {
	for range 10 {
		synctest.Wait()
		l.Advance(d / 10)
	}
	synctest.Wait()
}

func TestClockAheadDeletesOnlyAfterGrace(t *testing.T) {
	for name, c := range map[string]struct {
		leap func(*clockedLog, time.Duration)
		kept time.Duration
	}{
		"step":     {(*clockedLog).Jump, fixture.Day}, // a step does not add to the age
		"downtime": {(*clockedLog).reopenAfter, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			withClockedLog(t, func(t *testing.T, l *clockedLog) {
				writePerishables(t, l.Log)
				c.leap(l, wrongBy)
				l.run(50 * time.Minute)
				require.Equal(t, allPerishables, perishables(t, l.Log))
				require.Equal(t, name == "step", strings.Contains(strings.Join(fixture.Server(l.Log).Alerts(), ""), "clock stepped ahead"))
				l.run(c.kept - time.Hour)
				require.Equal(t, allPerishables, perishables(t, l.Log))
				l.run(40 * time.Minute)
				require.EqualValues(t, 2, fixture.Bounds(t, fixture.Topic(t, l.Log, "carts"), 0)[1], "the row was swept")
				require.Empty(t, perishables(t, l.Log))
				require.Empty(t, fixture.Server(l.Log).Alerts())
			})
		})
	}
}

func TestCorrectedClockKeepsTrueLifetime(t *testing.T) {
	for name, by := range map[string]time.Duration{"ahead": wrongBy, "behind": -wrongBy} {
		t.Run(name, func(t *testing.T) {
			withClockedLog(t, func(t *testing.T, l *clockedLog) {
				l.reopenAfter(min(by, 0))
				writePerishables(t, l.Log)
				l.Jump(max(by, 0))
				l.run(10 * time.Minute)
				l.Jump(-by)
				l.run(time.Minute)
				l.run(23 * time.Hour)
				require.Equal(t, allPerishables, perishables(t, l.Log))
				_, found, err := carts(t, l.Log).Get(t.Context(), "k")
				require.NoError(t, err)
				require.True(t, found)
				l.run(90 * time.Minute)
				require.EqualValues(t, 2, fixture.Bounds(t, fixture.Topic(t, l.Log, "carts"), 0)[1], "the row was swept")
				require.Empty(t, perishables(t, l.Log))
			})
		})
	}
}

func TestClockStepKeepsProducersAndLocalRecords(t *testing.T) {
	clock, bucket := leattest.NewClock(fixture.Start), leattest.NewBucket()
	l := fixture.Open(t, leat.Config{Dir: t.TempDir(), Clock: clock, RetentionCheckInterval: -1, Remote: &leat.RemoteConfig{Bucket: bucket}})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{Retention: leat.Forever, RemoteStorage: true, LocalRetention: fixture.Day})
	fixture.ProduceEach(t, l, "t", 0, "a", "b", "c")
	stored := fixture.StoredPartition(t, l, "t", 0)
	clock.Jump(wrongBy)
	for i, kept := range []bool{true, false} {
		require.NoError(t, fixture.Partition(t, l, "t", 0).DeleteRecords(t.Context(), leat.Offset(i+1))) // expires producers
		producers, err := stored.Producers()
		require.NoError(t, err)
		require.Equal(t, kept, len(producers) > 0)
		require.NoError(t, fixture.OnlyError(topic.ApplyRetention(t.Context())))
		local, err := stored.LocalStart()
		require.NoError(t, err)
		require.Equal(t, kept, local < 3)
		clock.Advance(time.Hour)
	}
}

func TestShortRunsApplyRetention(t *testing.T) {
	withClockedLog(t, func(t *testing.T, l *clockedLog) {
		writePerishables(t, l.Log)
		for _, start := range []leat.Offset{0, 0, 1} {
			l.reopenAfter(2 * fixture.Day)
			require.Equal(t, start, fixture.Bounds(t, fixture.Topic(t, l.Log, "events"), 0)[0])
		}
	})
}

// A Shifted clock has no monotonic time, so each node believes its own at once, as it would after days.
func TestWrongClockOfOneNodeDeletesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var clocks [4]fakeclock.Shifted
		clocks[1].Shift(-wrongBy)
		c := replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(id int, cfg *leat.Config) { cfg.Clock = &clocks[id] }))
		time.Sleep(2 * time.Second)
		writePerishables(t, c.Node(1))
		clocks[1].Shift(wrongBy)
		for id := 1; id <= 3; id++ {
			clocks[id].Shift(wrongBy)
			time.Sleep(3 * time.Second)
			require.Equal(t, allPerishables, perishables(t, c.Node(id)))
			require.Contains(t, strings.Join(c.Node(id).Alerts(), ""), "clock differs")
			clocks[id].Shift(-wrongBy)
		}
		for id := 1; id <= 3; id++ {
			clocks[id].Shift(2 * fixture.Day)
		}
		time.Sleep(3 * time.Second)
		left := perishables(t, c.Node(1))
		require.NotContains(t, left, "record")
		require.NotContains(t, left, "row")
	})
}
