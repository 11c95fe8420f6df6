package member

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/topic/consume"
)

// owners tracks each partition's owner, from OnAssigned to the end of OnRevoked.
type owners struct {
	mu       sync.Mutex
	of       map[base.TopicPartition]int
	problems []string
	changes  int
}

func newOwners() *owners { return &owners{of: make(map[base.TopicPartition]int)} }

func (o *owners) options(member int) Options {
	opts := DefaultOptions()
	opts.OnAssigned = func(_ context.Context, tps []base.TopicPartition) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.changes++
		for _, tp := range tps {
			if other, ok := o.of[tp]; ok {
				o.problems = append(o.problems, fmt.Sprintf("%v assigned to %d, %d has it", tp, member, other))
			}
			o.of[tp] = member
		}
	}
	opts.OnRevoked = func(_ context.Context, tps []base.TopicPartition) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.changes++
		for _, tp := range tps {
			if owner, ok := o.of[tp]; !ok || owner != member {
				o.problems = append(o.problems, fmt.Sprintf("%v revoked from %d, which did not have it", tp, member))
			}
			delete(o.of, tp)
		}
	}
	opts.OnLost = func(_ context.Context, tps []base.TopicPartition) {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.problems = append(o.problems, fmt.Sprintf("%d lost %v", member, tps))
	}
	return opts
}

func (o *owners) check(t *testing.T) {
	t.Helper()
	o.mu.Lock()
	defer o.mu.Unlock()
	require.Empty(t, o.problems)
	require.Empty(t, o.of, "all are given back")
	require.NotZero(t, o.changes)
}

// ledger checks that each record of a topic is processed once and in order.
type ledger struct {
	t     *testing.T
	mu    sync.Mutex
	next  []base.Offset
	total int
	want  int
	done  chan struct{} // closed when all records are processed
}

func newLedger(t *testing.T, partitions, want int) *ledger {
	return &ledger{t: t, next: make([]base.Offset, partitions), want: want, done: make(chan struct{})}
}

func (l *ledger) process(r engine.Record) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if r.Offset != l.next[r.Partition] {
		l.t.Errorf("partition %d: offset %d, want %d", r.Partition, r.Offset, l.next[r.Partition])
	}
	l.next[r.Partition] = r.Offset + 1
	if l.total++; l.total == l.want {
		close(l.done)
	}
}

func (l *ledger) wait(t *testing.T) {
	t.Helper()
	select {
	case <-l.done:
	case <-time.After(30 * time.Second):
		l.mu.Lock()
		defer l.mu.Unlock()
		t.Fatalf("%d of %d processed: %v", l.total, l.want, l.next)
	}
}

// Members keep working when the group's offsets partition is unloaded and reloaded, interrupting a
// request in flight.
func TestMemberSurvivesCoordinatorReload(t *testing.T) {
	l := open(t)
	l.CreateTopic("t", 4)
	ledger, owners := newLedger(t, 4, 4*300), newOwners()
	done := make(chan struct{})
	var members []*Member
	for i := range 3 {
		opts := owners.options(i)
		opts.AutoCommit = time.Millisecond
		m, err := Join(t.Context(), l.env, "g", []string{"t"}, opts)
		require.NoError(t, err)
		members = append(members, m)
		go func() {
			defer func() { done <- struct{}{} }()
			for r, err := range m.Records(context.Background()) {
				switch {
				case errors.Is(err, engine.ErrClosed):
					return
				case errors.Is(err, coordinator.ErrNotCoordinator):
					// The member keeps retrying.
				case err != nil:
					t.Error(err)
				default:
					m.Mark([]engine.Record{*r}) // first, or Close could hand the last record to another member
					ledger.process(*r)
				}
			}
		}()
	}
	c := l.env.Groups.Existing()
	for range 10 {
		unloaded := make(chan struct{})
		go func() {
			c.Unload(c.PartitionFor("g"))
			close(unloaded)
		}()
		for i := range int32(20) {
			l.Produce("t", i%4, make([]string, 6)...)
		}
		<-unloaded
	}
	ledger.wait(t)
	for _, m := range members {
		require.NoError(t, m.Close())
		<-done
	}
	owners.check(t)
}

// An open transaction may change a partition's committed offset. The member reads its other
// partitions in the meantime, and starts on that one as soon as the transaction ends.
func TestMemberWaitsForTransactions(t *testing.T) {
	for _, commits := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l := open(t)
			l.CreateTopic("t", 2)
			for p := range int32(2) {
				l.Produce("t", p, "a", "b", "c")
			}
			c, err := l.env.Groups.Local(t.Context(), true)
			require.NoError(t, err)
			_, err = c.CommitOffsets(t.Context(), coordinator.CommitRequest{Group: "g", Epoch: -1, Producer: &coordinator.Producer{ID: 7, Ended: -1},
				Offsets: []coordinator.OffsetCommit{{Topic: "t", Offset: 2, LeaderEpoch: -1}}})
			require.NoError(t, err)

			opts := DefaultOptions()
			opts.Start = consume.Earliest()
			m, err := Join(t.Context(), l.env, "g", []string{"t"}, opts)
			require.NoError(t, err)
			rs, err := m.Poll(t.Context(), 10)
			require.NoError(t, err)
			require.Len(t, rs, 3)
			require.EqualValues(t, 1, rs[0].Partition)
			require.Equal(t, parts("t", 1), m.Assignment())
			polled := make(chan []engine.Record)
			go func() {
				rs, err := m.Poll(t.Context(), 10)
				require.NoError(t, err)
				polled <- rs
			}()
			synctest.Wait()

			began := time.Now()
			number := c.PartitionFor("g")
			stored := l.Catalog.Topic(engine.OffsetsTopic).Partitions()[number].At
			a := storetype.Append{Partition: stored.Opened(), Ended: -1,
				Batch: recordbatch.BuildMarker(recordbatch.Marker{Commit: commits}, 7, 0, time.Now().UnixMilli())}
			a.Header, err = recordbatch.ParseHeader(a.Batch)
			require.NoError(t, err)
			require.NoError(t, l.Store.Append([]*storetype.Append{&a}, storetype.AppendHooks{}))
			require.NoError(t, a.Err)
			c.EndTransaction(number, 7, commits, a.BaseOffset)
			rs = <-polled
			require.Len(t, rs, map[bool]int{false: 3, true: 1}[commits])
			require.Zero(t, rs[0].Partition)
			require.Zero(t, time.Since(began), "the member was notified")
			require.NoError(t, m.Close())
		})
	}
}
