package leat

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

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/faultdisk"
	"github.com/leatlog/leat/internal/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/kafka"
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
	l, err := Open(t.Context(), Config{Machine: seam.Machine{FS: fs}})
	require.NoError(t, err)
	mustTopic(t, l, "t", TopicConfig{})
	produceTo(t, l, "t", 0, "a", "b", "c")
	g := mustJoin(t, l, "g", []string{"t"}, WithAutoCommit(time.Millisecond))
	_ = collect(t, g, 1)
	require.NoError(t, g.Commit(t.Context()))

	broken.Store(true)
	g.Mark(collectUnmarked(t, g)...)
	for err = nil; err == nil; err = g.Commit(within(t)) {
		g.Mark(collectUnmarked(t, g)...)
	}
	require.ErrorIs(t, err, ErrStorageFailed)
	require.ErrorIs(t, err, ErrGroupNotAvailable)
	require.ErrorIs(t, err, cause)
	_, err = g.Poll(within(t), 0) // the error comes from the auto-commit
	for err == nil {
		_, err = g.Poll(within(t), 0)
	}
	require.ErrorIs(t, err, ErrStorageFailed)
	_, err = l.JoinGroup(within(t), "g", []string{"t"})
	require.ErrorIs(t, err, ErrStorageFailed)
	offsets, err := l.GroupOffsets(within(t), "g")
	require.NoError(t, err, "what is durable can be read")
	require.Equal(t, Offset(1), offsets[TopicPartition{Topic: "t", Partition: 0}].Offset)
	require.ErrorIs(t, g.Close(), ErrStorageFailed)
	require.Error(t, l.Close())

	// Unsynced writes may or may not survive; here they are dropped.
	l = openTest(t, Config{Machine: seam.Machine{FS: mem.CrashClone(vfs.CrashCloneCfg{})}})
	g = mustJoin(t, l, "g", []string{"t"})
	require.Equal(t, []string{"0:1=b"}, values(collect(t, g, 1)))
}

// collectUnmarked returns the immediately available records without marking them.
func collectUnmarked(t *testing.T, g *ConsumerGroup) []Record {
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Millisecond)
	defer cancel()
	rs, err := g.Poll(ctx, 1)
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		require.ErrorIs(t, err, ErrStorageFailed)
	}
	return rs
}

// Members keep working when the group's offsets partition is unloaded and reloaded, interrupting a
// request in flight.
func TestGroupSurvivesCoordinatorReload(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{Partitions: 4})
	ledger, owners := newLedger(t, 4, 4*300), newOwners()
	done := make(chan struct{})
	for m := range 3 {
		g := mustJoin(t, l, "g", []string{"t"}, append(owners.options(m), WithAutoCommit(time.Millisecond))...)
		go func() {
			defer func() { done <- struct{}{} }()
			for r, err := range g.Records(context.Background()) {
				switch {
				case errors.Is(err, ErrClosed):
					return
				case errors.Is(err, coordinator.ErrNotCoordinator):
					// The member keeps retrying.
				case err != nil:
					t.Error(err)
				default:
					g.Mark(r) // first, or Close could hand the last record to another member
					ledger.process(r)
				}
			}
		}()
	}
	c := l.groups.instance.Load()
	for range 10 {
		unloaded := make(chan struct{})
		go func() {
			c.Unload(c.PartitionFor("g"))
			close(unloaded)
		}()
		produceMany(t, l, "t", 4, 30)
		<-unloaded
	}
	ledger.wait(t)
	require.NoError(t, l.Close())
	for range 3 {
		<-done
	}
	owners.check(t)
}

// Compacting __consumer_offsets preserves the current state.
func TestOffsetsAreCompacted(t *testing.T) {
	dir := t.TempDir()
	l := openTest(t, Config{Dir: dir})
	mustTopic(t, l, "t", TopicConfig{Partitions: 2})
	produceTo(t, l, "t", 1, strings.Split(strings.Repeat("x", 200), "")...)
	g := mustJoin(t, l, "g", []string{"t"}, WithAutoCommit(0))
	for range 200 {
		_ = collect(t, g, 1)
		require.NoError(t, g.Commit(t.Context()))
	}
	offsets, err := l.Topic(t.Context(), offsetsTopic)
	require.NoError(t, err)
	require.True(t, offsets.Info().Internal)
	infos, err := offsets.PartitionInfos(t.Context())
	require.NoError(t, err)
	largest := slices.MaxFunc(infos, func(a, b PartitionInfo) int { return cmp.Compare(a.Records, b.Records) })
	r := storedPartition(t, l, offsetsTopic, largest.Partition)
	before := r.Records()
	require.Greater(t, before, int64(200))
	_, err = r.Compact(t.Context(), store.CompactOptions{})
	require.NoError(t, err)
	require.Less(t, r.Records(), int64(20))
	require.NoError(t, l.Close())

	l = openTest(t, Config{Dir: dir})
	committed, err := l.GroupOffsets(t.Context(), "g")
	require.NoError(t, err)
	require.Equal(t, map[TopicPartition]OffsetAndMetadata{{"t", 1}: {Offset: 200}}, committed)
}

// If the member is lost during Close, Close reports the uncommitted marks, and each partition gets
// one callback.
func TestGroupLostWhileClosing(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{})
	produceTo(t, l, "t", 0, "a")
	events, on := recordEvents()
	var g *ConsumerGroup
	g = mustJoin(t, l, "g", []string{"t"}, append(on, WithAutoCommit(0), OnRevoked(func(ctx context.Context, tps []TopicPartition) {
		removeMember(t, l, "g", g.MemberID())
	}))...)
	_ = collect(t, g, 1)
	err := g.Close()
	require.ErrorIs(t, err, ErrMemberLost)
	require.Equal(t, err, g.Close())
	require.Equal(t, "assigned", await(t, events).what)
	require.Empty(t, events)

	// The member is lost before Close, with no Poll to report it.
	events, on = recordEvents()
	g = mustJoin(t, l, "g", []string{"t"}, append(on, WithAutoCommit(0))...)
	_ = collect(t, g, 1)
	removeMember(t, l, "g", g.MemberID())
	require.ErrorIs(t, g.Commit(t.Context()), ErrMemberLost)
	require.ErrorIs(t, g.Close(), ErrMemberLost)
	require.Equal(t, "assigned", await(t, events).what)
	require.Equal(t, event{"lost", parts("t", 0)}, await(t, events))
	require.Empty(t, events)
}

// The first group creates the offsets topic, which calls a hook.
func TestHooksMayListGroups(t *testing.T) {
	var l *Log
	reported := make(chan string, 10)
	l = openTest(t, Config{Hooks: Hooks{TopicCreated: func(name string) {
		groups, err := l.Groups(context.Background())
		reported <- fmt.Sprint(name, groups, err)
	}}})
	g := mustJoin(t, l, "g", []string{"t"})
	require.Equal(t, "__consumer_offsets[] <nil>", await(t, reported))
	require.NoError(t, g.Close())
}

// Power is lost while members commit. Every acknowledged commit survives, no offset is ahead of
// what was requested, and new members do not wait for those from before the crash.
func TestGroupCommitsSurviveACrash(t *testing.T) {
	t.Parallel()
	t.Run("dynamic", func(t *testing.T) { commitAndCrash(t) })
	t.Run("static", func(t *testing.T) { commitAndCrash(t, WithInstanceID("same")) })
}

func commitAndCrash(t *testing.T, opts ...GroupOption) {
	fs := faultdisk.NewMem()
	rng := rand.New(rand.NewPCG(1, 2))
	tp := TopicPartition{Topic: "t", Partition: 0}
	rounds := testenv.Size(4, 15)
	var acked, asked atomic.Int64
	for round := range rounds {
		l, err := Open(t.Context(), Config{Machine: seam.Machine{FS: fs}})
		require.NoError(t, err)
		if round == 0 {
			mustTopic(t, l, "t", TopicConfig{})
		}
		produceTo(t, l, "t", 0, strings.Split(strings.Repeat("x", 5000), "")...)
		g := mustJoin(t, l, "g", []string{"t"}, opts...)
		rs, err := g.Poll(within(t), 1)
		require.NoError(t, err)
		require.GreaterOrEqual(t, rs[0].Offset, Offset(acked.Load()))
		require.LessOrEqual(t, rs[0].Offset, Offset(asked.Load()))
		acked.Store(int64(rs[0].Offset))
		polling, stop := context.WithCancel(within(t))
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
	l := openTest(t, Config{Machine: seam.Machine{FS: fs}})
	offsets, err := l.GroupOffsets(t.Context(), "g")
	require.NoError(t, err)
	require.GreaterOrEqual(t, offsets[tp].Offset, Offset(acked.Load()))
	require.LessOrEqual(t, offsets[tp].Offset, Offset(asked.Load()))
	require.GreaterOrEqual(t, acked.Load(), int64(rounds))
}

// Whatever made the coordinator unavailable, the code makes members on other nodes look it up
// again.
func TestKafkaCodeCoordinatorNotAvailable(t *testing.T) {
	t.Parallel()
	l := openTest(t, Config{})
	b := newKafkaBackend(l)
	late := fmt.Errorf("%w: appending: %w", coordinator.ErrNotAvailable, context.DeadlineExceeded)
	require.Equal(t, kafka.CoordinatorNotAvailable, b.Code(late))
	require.NoError(t, l.Close())
	_, err := b.coordinator(t.Context(), "g", true)
	require.Equal(t, kafka.NotCoordinator, b.Code(err))
}
