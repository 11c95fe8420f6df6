package records

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

// After a disk failure, commits and Poll return the error and nothing hangs. Earlier commits
// survive once the disk is healthy again.
func TestGroupOnAFailedDisk(t *testing.T) {
	var broken atomic.Bool
	cause := errors.New("input/output error")
	mem := faultdisk.NewMem()
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		sync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData || op.Kind == errorfs.OpFileSyncTo
		if broken.Load() && sync && strings.HasSuffix(op.Path, ".log") {
			return cause
		}
		return nil
	}))
	l, err := leat.Open(t.Context(), seam.With(leat.Config{}, seam.Machine{FS: fs}))
	require.NoError(t, err)
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "a", "b", "c")
	g := fixture.JoinGroup(t, l, "g", []string{"t"}, leat.WithAutoCommit(time.Millisecond))
	_ = fixture.Collect(t, g, 1)
	require.NoError(t, g.Commit(t.Context()))

	broken.Store(true)
	g.Mark(collectUnmarked(t, g)...)
	for err = nil; err == nil; err = g.Commit(fixture.Context(t)) {
		g.Mark(collectUnmarked(t, g)...)
	}
	require.ErrorIs(t, err, leat.ErrStorageFailed)
	require.ErrorIs(t, err, leat.ErrGroupNotAvailable)
	require.ErrorIs(t, err, cause)
	_, err = g.Poll(fixture.Context(t), 0) // the error comes from the auto-commit
	for err == nil {
		_, err = g.Poll(fixture.Context(t), 0)
	}
	require.ErrorIs(t, err, leat.ErrStorageFailed)
	_, err = l.JoinGroup(fixture.Context(t), "g", []string{"t"})
	require.ErrorIs(t, err, leat.ErrStorageFailed)
	offsets, err := l.GroupOffsets(fixture.Context(t), "g")
	require.NoError(t, err, "what is durable can be read")
	require.Equal(t, leat.Offset(1), offsets[leat.TopicPartition{Topic: "t", Partition: 0}].Offset)
	require.ErrorIs(t, g.Close(), leat.ErrStorageFailed)
	require.Error(t, l.Close())

	// Unsynced writes may or may not survive; here they are dropped.
	l = fixture.Open(t, seam.With(leat.Config{}, seam.Machine{FS: mem.CrashClone(vfs.CrashCloneCfg{})}))
	g = fixture.JoinGroup(t, l, "g", []string{"t"})
	require.Equal(t, []string{"0:1=b"}, fixture.Values(fixture.Collect(t, g, 1)))
}

// collectUnmarked returns the immediately available records without marking them.
func collectUnmarked(t *testing.T, g *leat.ConsumerGroup) []leat.Record {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
	defer cancel()
	rs, err := g.Poll(ctx, 1)
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		require.ErrorIs(t, err, leat.ErrStorageFailed)
	}
	return rs
}

// Compacting __consumer_offsets preserves the current state.
func TestOffsetsAreCompacted(t *testing.T) {
	dir := t.TempDir()
	l := fixture.Open(t, leat.Config{Dir: dir})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2})
	fixture.Produce(t, l, "t", 1, strings.Split(strings.Repeat("x", 200), "")...)
	g := fixture.JoinGroup(t, l, "g", []string{"t"}, leat.WithAutoCommit(0))
	for range 200 {
		_ = fixture.Collect(t, g, 1)
		require.NoError(t, g.Commit(t.Context()))
	}
	offsets, err := l.Topic(t.Context(), offsetsTopic)
	require.NoError(t, err)
	require.True(t, offsets.Info().Internal)
	infos, err := offsets.PartitionInfos(t.Context())
	require.NoError(t, err)
	largest := slices.MaxFunc(infos, func(a, b leat.PartitionInfo) int { return cmp.Compare(a.Records, b.Records) })
	r := fixture.StoredPartition(t, l, offsetsTopic, largest.Partition)
	before := r.Records()
	require.Greater(t, before, int64(200))
	_, err = r.Compact(t.Context(), store.CompactOptions{})
	require.NoError(t, err)
	require.Less(t, r.Records(), int64(20))
	require.NoError(t, l.Close())

	l = fixture.Open(t, leat.Config{Dir: dir})
	committed, err := l.GroupOffsets(t.Context(), "g")
	require.NoError(t, err)
	require.Equal(t, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {LeaderEpoch: -1}, {Topic: "t", Partition: 1}: {Offset: 200}}, committed)
}

// If the member is lost during Close, Close reports the uncommitted marks, and each partition gets
// one callback.
func TestGroupLostWhileClosing(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "a")
	events, on := recordEvents()
	var g *leat.ConsumerGroup
	g = fixture.JoinGroup(t, l, "g", []string{"t"}, append(on, leat.WithAutoCommit(0), leat.OnRevoked(func(ctx context.Context, tps []leat.TopicPartition) {
		fixture.RemoveMember(t, l, "g", g.MemberID())
	}))...)
	_ = fixture.Collect(t, g, 1)
	err := g.Close()
	require.ErrorIs(t, err, leat.ErrMemberLost)
	require.Equal(t, err, g.Close())
	require.Equal(t, "assigned", await(t, events).what)
	require.Empty(t, events)

	// The member is lost before Close, with no Poll to report it.
	events, on = recordEvents()
	g = fixture.JoinGroup(t, l, "g", []string{"t"}, append(on, leat.WithAutoCommit(0))...)
	_ = fixture.Collect(t, g, 1)
	fixture.RemoveMember(t, l, "g", g.MemberID())
	require.ErrorIs(t, g.Commit(t.Context()), leat.ErrMemberLost)
	require.ErrorIs(t, g.Close(), leat.ErrMemberLost)
	require.Equal(t, "assigned", await(t, events).what)
	require.Equal(t, event{"lost", parts("t", 0)}, await(t, events))
	require.Empty(t, events)
}

// The first group creates the offsets topic, which calls a hook.
func TestHooksMayListGroups(t *testing.T) {
	var l *leat.Log
	reported := make(chan string, 10)
	l = fixture.Open(t, leat.Config{Hooks: leat.Hooks{TopicCreated: func(name string) {
		groups, err := l.Groups(context.Background())
		reported <- fmt.Sprint(name, groups, err)
	}}})
	g := fixture.JoinGroup(t, l, "g", []string{"t"})
	require.Equal(t, "__consumer_offsets[] <nil>", await(t, reported))
	require.NoError(t, g.Close())
}

// Power is lost while members commit. Every acknowledged commit survives, no offset is ahead of
// what was requested, and new members do not wait for those from before the crash.
func TestGroupCommitsSurviveACrash(t *testing.T) {
	t.Parallel()
	t.Run("dynamic", func(t *testing.T) { commitAndCrash(t) })
	t.Run("static", func(t *testing.T) { commitAndCrash(t, leat.WithInstanceID("same")) })
}

func commitAndCrash(t *testing.T, opts ...leat.GroupOption) {
	fs := faultdisk.NewMem()
	rng := rand.New(rand.NewPCG(1, 2))
	tp := leat.TopicPartition{Topic: "t", Partition: 0}
	rounds := testenv.Size(4, 15)
	var acked, asked atomic.Int64
	for round := range rounds {
		l, err := leat.Open(t.Context(), seam.With(leat.Config{}, seam.Machine{FS: fs}))
		require.NoError(t, err)
		if round == 0 {
			fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		}
		fixture.Produce(t, l, "t", 0, strings.Split(strings.Repeat("x", 5000), "")...)
		g := fixture.JoinGroup(t, l, "g", []string{"t"}, opts...)
		rs, err := g.Poll(fixture.Context(t), 1)
		require.NoError(t, err)
		require.GreaterOrEqual(t, rs[0].Offset, leat.Offset(acked.Load()))
		require.LessOrEqual(t, rs[0].Offset, leat.Offset(asked.Load()))
		acked.Store(int64(rs[0].Offset))
		polling, stop := context.WithCancel(fixture.Context(t))
		stopped, committed := make(chan struct{}), make(chan struct{})
		first := sync.OnceFunc(func() { close(committed) })
		go func() {
			defer close(stopped)
			defer first()
			for polling.Err() == nil {
				g.Mark(rs...)
				at := int64(rs[0].Offset) + 1
				asked.Store(at)
				if err := g.Commit(context.Background()); err != nil {
					t.Error(err)
					return
				}
				acked.Store(at)
				first()
				if rs, err = g.Poll(polling, 1); err != nil {
					if polling.Err() == nil { // otherwise it was stopped or has read everything
						t.Error(err)
					}
					return
				}
			}
		}()
		<-committed
		time.Sleep(time.Duration(rng.IntN(4000)) * time.Microsecond) // any moment will do
		sure := acked.Load()
		crashed := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * rng.IntN(3), RNG: rng})
		possible := asked.Load()
		stop()
		<-stopped
		require.NoError(t, l.Close())
		acked.Store(sure)
		asked.Store(possible)
		fs = crashed
	}
	l := fixture.Open(t, seam.With(leat.Config{}, seam.Machine{FS: fs}))
	offsets, err := l.GroupOffsets(t.Context(), "g")
	require.NoError(t, err)
	require.GreaterOrEqual(t, offsets[tp].Offset, leat.Offset(acked.Load()))
	require.LessOrEqual(t, offsets[tp].Offset, leat.Offset(asked.Load()))
	require.GreaterOrEqual(t, acked.Load(), int64(rounds))
}
