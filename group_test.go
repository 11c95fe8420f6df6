package leat

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/kafka"
)

// owners tracks each partition's owner, from OnAssigned to the end of OnRevoked.
type owners struct {
	mu       sync.Mutex
	of       map[TopicPartition]int
	problems []string
	changes  int
}

func newOwners() *owners { return &owners{of: make(map[TopicPartition]int)} }

func (o *owners) options(member int) []GroupOption {
	return []GroupOption{
		OnAssigned(func(_ context.Context, tps []TopicPartition) {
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
		OnRevoked(func(_ context.Context, tps []TopicPartition) {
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
		OnLost(func(_ context.Context, tps []TopicPartition) {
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

// ledger checks that each record of a topic is processed once and in order.
type ledger struct {
	t     *testing.T
	mu    sync.Mutex
	next  []Offset
	total int
	want  int
	done  chan struct{} // closed when all records are processed
}

func newLedger(t *testing.T, partitions, want int) *ledger {
	return &ledger{t: t, next: make([]Offset, partitions), want: want, done: make(chan struct{})}
}

func (l *ledger) process(r Record) {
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
	case <-within(t).Done():
		l.mu.Lock()
		defer l.mu.Unlock()
		t.Fatalf("%d of %d processed: %v", l.total, l.want, l.next)
	}
}

func produceMany(t *testing.T, l *Log, topic string, partitions, perPartition int) {
	p, err := l.NewProducer(WithPartitioner(ManualPartitioner))
	require.NoError(t, err)
	for i := range perPartition {
		for part := range partitions {
			p.Produce(context.Background(), Record{Topic: topic, Partition: int32(part), Value: fmt.Append(nil, i)}, func(_ RecordMetadata, err error) {
				if err != nil {
					t.Error(err)
				}
			})
		}
		if i%8 == 0 {
			require.NoError(t, p.Flush(context.Background()))
		}
	}
	require.NoError(t, p.Close())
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
	c := l.groups.Existing()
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

// An open transaction may change a partition's committed offset. The member reads its other
// partitions in the meantime, and starts on that one as soon as the transaction ends.
func TestGroupWaitsForTransactions(t *testing.T) {
	for _, commits := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			l, err := Open(t.Context(), Config{InMemory: true})
			require.NoError(t, err)
			defer l.Close()
			mustTopic(t, l, "t", TopicConfig{Partitions: 2})
			for p := range int32(2) {
				produceTo(t, l, "t", p, "a", "b", "c")
			}
			c, err := l.groups.Local(t.Context(), true)
			require.NoError(t, err)
			_, err = c.CommitOffsets(t.Context(), coordinator.CommitRequest{Group: "g", Epoch: -1, Producer: &coordinator.Producer{ID: 7, Ended: -1},
				Offsets: []coordinator.OffsetCommit{{Topic: "t", Offset: 2, LeaderEpoch: -1}}})
			require.NoError(t, err)

			g, err := l.JoinGroup(t.Context(), "g", []string{"t"}, StartAt(Earliest))
			require.NoError(t, err)
			rs, err := g.Poll(t.Context(), 10)
			require.NoError(t, err)
			require.Len(t, rs, 3)
			require.EqualValues(t, 1, rs[0].Partition)
			require.Equal(t, []TopicPartition{{"t", 1}}, g.Assignment())
			polled := make(chan []Record)
			go func() {
				rs, err := g.Poll(t.Context(), 10)
				require.NoError(t, err)
				polled <- rs
			}()
			synctest.Wait()

			began := time.Now()
			number := c.PartitionFor("g")
			part, err := l.findPartition(TopicPartition{Topic: engine.OffsetsTopic, Partition: number})
			require.NoError(t, err)
			stored, err := part.local()
			require.NoError(t, err)
			a := store.Append{Partition: stored, Ended: -1,
				Batch: recordbatch.BuildMarker(recordbatch.Marker{Commit: commits}, 7, 0, time.Now().UnixMilli())}
			a.Header, err = recordbatch.ParseHeader(a.Batch)
			require.NoError(t, err)
			require.NoError(t, l.store.Append([]*store.Append{&a}, store.AppendHooks{}))
			require.NoError(t, a.Err)
			c.EndTransaction(number, 7, commits, a.BaseOffset)
			rs = <-polled
			require.Len(t, rs, map[bool]int{false: 3, true: 1}[commits])
			require.Zero(t, rs[0].Partition)
			require.Zero(t, time.Since(began), "the member was notified")
			require.NoError(t, g.Close())
		})
	}
}
