package records

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestGroupSingleMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{})
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: 2})
		fixture.Produce(t, l, "t", 0, "a", "b")
		fixture.Produce(t, l, "t", 1, "x")

		start := time.Now()
		g := fixture.JoinGroup(t, l, "g", []string{"t"})
		require.Empty(t, g.Assignment())
		rs := fixture.Collect(t, g, 3)
		require.Less(t, time.Since(start), 2*time.Second, "the first assignment does not wait for heartbeats")
		require.ElementsMatch(t, []string{"0:0=a", "0:1=b", "1:0=x"}, fixture.Values(rs))
		require.Equal(t, []leat.TopicPartition{{Topic: "t", Partition: 0}, {Topic: "t", Partition: 1}}, g.Assignment())

		require.NoError(t, g.Commit(t.Context()))
		committed, err := g.Committed(t.Context())
		require.NoError(t, err)
		require.Equal(t, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t", Partition: 0}: {Offset: 2}, {Topic: "t", Partition: 1}: {Offset: 1}}, committed)
		require.NoError(t, g.Close())
		require.NoError(t, g.Close())
		_, err = g.Poll(t.Context(), 0)
		require.ErrorIs(t, err, leat.ErrClosed)

		fixture.Produce(t, l, "t", 0, "c")
		g = fixture.JoinGroup(t, l, "g", []string{"t"})
		require.Equal(t, []string{"0:2=c"}, fixture.Values(fixture.Collect(t, g, 1)))
		require.NoError(t, g.Close())
	})
}

func TestGroupResumesAfterReopen(t *testing.T) {
	dir := t.TempDir()
	l := fixture.Open(t, leat.Config{Dir: dir})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	fixture.Produce(t, l, "t", 0, "a", "b", "c")
	g := fixture.JoinGroup(t, l, "g", []string{"t"})
	rs := fixture.Collect(t, g, 2)
	require.Len(t, rs, 2)
	require.NoError(t, l.Close()) // commits the marks

	l = fixture.Open(t, leat.Config{Dir: dir})
	g = fixture.JoinGroup(t, l, "g", []string{"t"})
	require.Equal(t, []string{"0:2=c"}, fixture.Values(fixture.Collect(t, g, 1)))
}

// Several members read a topic while it is written, and one leaves halfway. Records arrive in
// order, with no loss or duplicates.
func TestGroupMembersJoinAndLeave(t *testing.T) {
	const partitions, perPartition, members = 6, 500, 3
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: partitions})
	ctx, cancel := context.WithCancel(fixture.Context(t))
	defer cancel()

	var mu sync.Mutex
	next := make([]leat.Offset, partitions)
	total := 0
	owners := newOwners()
	var wg sync.WaitGroup
	for m := range members {
		g := fixture.JoinGroup(t, l, "g", []string{"t"}, owners.options(m)...)
		wg.Go(func() {
			defer func() {
				if err := g.Close(); err != nil {
					t.Error(err)
				}
			}()
			mine := 0
			for r, err := range g.Records(ctx) {
				if err != nil {
					if !errors.Is(err, context.Canceled) {
						t.Error(err)
					}
					return
				}
				mu.Lock()
				if r.Offset != next[r.Partition] {
					t.Errorf("member %d: partition %d: offset %d, want %d", m, r.Partition, r.Offset, next[r.Partition])
				}
				next[r.Partition] = r.Offset + 1
				total++
				done := total == partitions*perPartition
				mu.Unlock()
				g.Mark(r)
				if mine++; m == 1 && mine == 100 {
					return
				}
				if done {
					cancel()
				}
			}
		})
	}
	wg.Go(func() {
		p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		if err != nil {
			t.Error(err)
			return
		}
		for i := range perPartition {
			for part := range partitions {
				p.Produce(ctx, leat.Record{Topic: "t", Partition: int32(part), Value: fmt.Append(nil, i)}, nil)
			}
			if i%10 == 0 {
				if err := p.Flush(ctx); err != nil {
					t.Error(err)
				}
			}
		}
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
	wg.Wait()
	require.Equal(t, partitions*perPartition, total)
	owners.check(t)
}

// owners tracks each partition's owner, from OnAssigned to the end of OnRevoked.
type owners struct {
	mu       sync.Mutex
	of       map[leat.TopicPartition]int
	problems []string
	changes  int
}

func newOwners() *owners { return &owners{of: make(map[leat.TopicPartition]int)} }

func (o *owners) options(member int) []leat.GroupOption {
	return []leat.GroupOption{
		leat.OnAssigned(func(_ context.Context, tps []leat.TopicPartition) {
			o.mu.Lock()
			defer o.mu.Unlock()
			o.changes++
			for _, tp := range tps {
				if other, ok := o.of[tp]; ok {
					o.problems = append(o.problems, fmt.Sprintf("%v assigned to %d, %d has it", tp, member, other))
				}
				o.of[tp] = member
			}
		}),
		leat.OnRevoked(func(_ context.Context, tps []leat.TopicPartition) {
			o.mu.Lock()
			defer o.mu.Unlock()
			o.changes++
			for _, tp := range tps {
				if owner, ok := o.of[tp]; !ok || owner != member {
					o.problems = append(o.problems, fmt.Sprintf("%v revoked from %d, which did not have it", tp, member))
				}
				delete(o.of, tp)
			}
		}),
		leat.OnLost(func(_ context.Context, tps []leat.TopicPartition) {
			o.mu.Lock()
			defer o.mu.Unlock()
			o.problems = append(o.problems, fmt.Sprintf("%d lost %v", member, tps))
		}),
	}
}

func (o *owners) check(t *testing.T) {
	t.Helper()
	o.mu.Lock()
	defer o.mu.Unlock()
	require.Empty(t, o.problems)
	require.Empty(t, o.of, "all are given back")
	require.NotZero(t, o.changes)
}
