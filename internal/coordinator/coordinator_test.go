package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// The values are from Java's String.hashCode. polygenelubricants hashes to Integer.MIN_VALUE, which
// Kafka maps to 0.
func TestPartitionFor(t *testing.T) {
	w := newWorld(t, func(o *Options) { o.Partitions = 50 })
	defer w.close(t)
	for group, want := range map[string]int32{
		"":                   0,
		"a":                  97 % 50,
		"ab":                 (97*31 + 98) % 50,
		"\u00e9":             0xe9 % 50,
		"\U0001F600":         (0xd83d*31 + 0xde00) % 50,
		"polygenelubricants": 0,
		"hello world":        1794106052 % 50,
	} {
		require.Equal(t, want, w.c.PartitionFor(group), group)
		require.GreaterOrEqual(t, w.c.PartitionFor(group), int32(0))
	}
}

func TestOptions(t *testing.T) {
	_, err := New(Options{})
	require.ErrorIs(t, err, ErrInvalidRequest)
	require.ErrorContains(t, err, "Options.Logs")
	require.ErrorContains(t, err, "Options.Topics")
	for name, change := range map[string]func(*Options){
		"Partitions":                    func(o *Options) { o.Partitions = -1 },
		"HeartbeatInterval":             func(o *Options) { o.HeartbeatInterval = time.Minute },
		"SessionTimeout":                func(o *Options) { o.SessionTimeout = -1 },
		"MinSessionTimeout":             func(o *Options) { o.MinSessionTimeout = time.Hour },
		"GroupMaxSize":                  func(o *Options) { o.GroupMaxSize = -1 },
		"MaxGroups":                     func(o *Options) { o.MaxGroups = -1 },
		"OffsetMetadataMaxBytes":        func(o *Options) { o.OffsetMetadataMaxBytes = 1 << 20 },
		"OffsetsRetentionCheckInterval": func(o *Options) { o.OffsetsRetentionCheckInterval = -1 },
		"MaxBatchBytes":                 func(o *Options) { o.MaxBatchBytes = -1 },
		"Assignor":                      func(o *Options) { o.Assignor = "sticky" },
		"Classic.MinSessionTimeout":     func(o *Options) { o.Classic.MinSessionTimeout = time.Hour },
		"Classic.MaxSessionTimeout":     func(o *Options) { o.Classic.MaxSessionTimeout = 1 << 62 },
		"Classic.MemberMaxBytes":        func(o *Options) { o.Classic.MemberMaxBytes = -1 },
		"Classic.GroupMaxBytes":         func(o *Options) { o.Classic.GroupMaxBytes = -1 },
	} {
		o := Options{Topics: newTopics(), Logs: func(context.Context, int32) (Log, error) { return nil, nil }}
		change(&o)
		_, err := New(o)
		require.ErrorContains(t, err, "Options."+name+" must be")
	}
}

func TestBadRequests(t *testing.T) {
	w := newWorld(t, func(o *Options) { o.MaxBatchBytes = 10_000 })
	defer w.close(t)
	ctx := context.Background()
	long := string(make([]byte, 40_000))
	join := HeartbeatRequest{Group: "g", Member: "m", Topics: []string{"t"}, RebalanceTimeout: minute}
	for name, change := range map[string]func(*HeartbeatRequest){
		"no group":            func(r *HeartbeatRequest) { r.Group = "" },
		"long group":          func(r *HeartbeatRequest) { r.Group = long },
		"long member":         func(r *HeartbeatRequest) { r.Member = long },
		"no member":           func(r *HeartbeatRequest) { r.Member, r.Epoch = "", 3 },
		"epoch":               func(r *HeartbeatRequest) { r.Epoch = -3 },
		"no instance":         func(r *HeartbeatRequest) { r.Epoch = -2 },
		"no topics":           func(r *HeartbeatRequest) { r.Topics = nil },
		"empty topic":         func(r *HeartbeatRequest) { r.Topics = []string{""} },
		"long topic":          func(r *HeartbeatRequest) { r.Topics = []string{long} },
		"too many topics":     func(r *HeartbeatRequest) { r.Topics = slices.Repeat([]string{long[:30_000]}, 9) },
		"no timeout":          func(r *HeartbeatRequest) { r.RebalanceTimeout = 0 },
		"negative timeout":    func(r *HeartbeatRequest) { r.RebalanceTimeout = -1 },
		"endless timeout":     func(r *HeartbeatRequest) { r.RebalanceTimeout = 1 << 62 },
		"a split millisecond": func(r *HeartbeatRequest) { r.RebalanceTimeout++ },
		"short session":       func(r *HeartbeatRequest) { r.SessionTimeout = 1 },
		"owned when joining":  func(r *HeartbeatRequest) { r.Owned = []TopicPartitions{{Topic: "t", Partitions: []int32{1}}} },
	} {
		req := join
		change(&req)
		_, err := w.c.Heartbeat(ctx, req)
		var typed *RequestError
		require.ErrorAs(t, err, &typed, name)
		require.ErrorIs(t, err, ErrInvalidRequest)
		require.NotEmpty(t, typed.Field)
	}
	_, err := w.c.FetchOffsets(ctx, FetchRequest{Group: long})
	require.ErrorIs(t, err, ErrInvalidRequest)
	require.ErrorIs(t, w.c.Load(ctx, 1), ErrInvalidRequest)
	require.ErrorIs(t, w.c.Load(ctx, -1), ErrInvalidRequest)

	// A commit that does not fit in a batch is rejected as a whole.
	w.topics.set("t", 1000)
	var many []OffsetCommit
	for p := range int32(200) {
		many = append(many, OffsetCommit{Topic: "t", Partition: p, Offset: 1})
	}
	_, err = w.c.CommitOffsets(ctx, CommitRequest{Group: "g", Offsets: many})
	require.ErrorIs(t, err, ErrInvalidRequest)
	require.ErrorContains(t, err, "10000 bytes")
	require.Zero(t, w.log.appendCount())

	// The member gets an id, and the request is neither retained nor modified.
	topics := []string{"u", "t", "t"}
	resp, err := w.c.Heartbeat(ctx, HeartbeatRequest{Group: "g", Topics: topics, RebalanceTimeout: minute})
	require.NoError(t, err)
	require.Len(t, resp.Member, 22)
	require.Equal(t, []string{"u", "t", "t"}, topics)
	require.Equal(t, 5*time.Second, resp.HeartbeatInterval)
}

// MaxGroups limits the groups of a partition, including those that only store offsets.
func TestMaxGroups(t *testing.T) {
	w := newWorld(t, func(o *Options) { o.MaxGroups = 1 })
	defer w.close(t)
	w.topics.set("t", 1)
	ctx := context.Background()
	commit := func(group string) error {
		_, err := w.c.CommitOffsets(ctx, CommitRequest{Group: group, Offsets: []OffsetCommit{{Topic: "t", Offset: 1}}})
		return err
	}
	require.NoError(t, commit("a"))
	require.NoError(t, commit("a"))
	require.ErrorIs(t, commit("b"), ErrGroupMaxSize)
	_, err := (&client{c: w.c, group: "b", id: "m"}).join(ctx, "t")
	require.ErrorIs(t, err, ErrGroupMaxSize)
	var typed *GroupError
	require.ErrorAs(t, err, &typed)
	require.Equal(t, "b", typed.Group)
}

// 64 members commit during an append, and all share the next append.
func TestCommitsShareAppends(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		defer w.close(t)
		w.topics.set("t", 65)
		require.NoError(t, w.c.Load(t.Context(), 0))
		w.log.gate, w.log.waiting = make(chan struct{}), make(chan struct{}, 100)
		done := make(chan error)
		commit := func(p int32) {
			_, err := w.c.CommitOffsets(context.Background(), CommitRequest{Group: fmt.Sprintf("g%d", p),
				Offsets: []OffsetCommit{{Topic: "t", Partition: p, Offset: base.Offset(p)}}})
			done <- err
		}
		go commit(64)
		<-w.log.waiting
		for p := range int32(64) {
			go commit(p)
		}
		synctest.Wait()
		select {
		case <-done:
			t.Fatal("answered before the append was durable")
		default:
		}
		w.log.gate <- struct{}{}
		require.NoError(t, <-done)
		w.log.gate <- struct{}{}
		for range 64 {
			require.NoError(t, <-done)
		}
		require.Equal(t, 2, w.log.appendCount())
	})
}

// A fetch that shares a cycle with a commit returns only durable state if the commit's append
// fails.
func TestFetchInCycleWithFailedAppend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		defer w.close(t)
		w.topics.set("t", 1)
		require.NoError(t, w.c.Load(t.Context(), 0))
		w.log.gate, w.log.waiting = make(chan struct{}), make(chan struct{}, 100)
		done := make(chan error)
		commit := func(to base.Offset) {
			_, err := w.c.CommitOffsets(context.Background(), CommitRequest{Group: "g", Offsets: []OffsetCommit{{Topic: "t", Offset: to}}})
			done <- err
		}
		go commit(1)
		<-w.log.waiting
		go commit(2)
		var got []CommittedOffset
		go func() {
			var err error
			got, err = w.c.FetchOffsets(context.Background(), FetchRequest{Group: "g"})
			done <- err
		}()
		synctest.Wait()
		w.log.gate <- struct{}{}
		require.NoError(t, <-done)
		<-w.log.waiting
		w.log.fail = func() (error, bool) { w.log.fail = nil; return errDisk, false }
		w.log.gate <- struct{}{}
		errs := []error{<-done, <-done}
		require.Contains(t, errs, nil, "the fetch")
		require.ErrorIs(t, errors.Join(errs...), errDisk, "the commit")
		require.Len(t, got, 1)
		require.Equal(t, base.Offset(1), got[0].Offset)
	})
}

// A fetch that arrives during a commit's append waits, and returns the previous offset if the
// append fails.
func TestFetchReturnsOnlyDurableOffsets(t *testing.T) {
	for _, landed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, nil)
			defer w.close(t)
			w.topics.set("t", 1)
			ctx := t.Context()
			commit := func(offset base.Offset) error {
				_, err := w.c.CommitOffsets(ctx, CommitRequest{Group: "g", Offsets: []OffsetCommit{{Topic: "t", Offset: offset}}})
				return err
			}
			fetch := func() (base.Offset, error) {
				o, err := w.c.FetchOffsets(ctx, FetchRequest{Group: "g"})
				if err != nil {
					return 0, err
				}
				return o[0].Offset, nil
			}
			require.NoError(t, commit(1))
			w.log.gate, w.log.waiting = make(chan struct{}), make(chan struct{}, 1)
			w.log.fail = func() (error, bool) { w.log.fail = nil; return errDisk, landed }

			committed, fetched := make(chan error), make(chan error)
			go func() { committed <- commit(2) }()
			<-w.log.waiting
			var seen base.Offset
			go func() {
				var err error
				seen, err = fetch()
				fetched <- err
			}()
			synctest.Wait()
			select {
			case <-fetched:
				t.Fatal("the fetch returned during an in-flight append")
			default:
			}
			w.log.gate <- struct{}{}
			err := <-committed
			require.ErrorIs(t, err, ErrNotAvailable)
			require.ErrorIs(t, err, errDisk)
			require.ErrorContains(t, err, "partition 0 of __consumer_offsets")

			// After the reload, the log is the source of truth.
			require.NoError(t, <-fetched)
			want := base.Offset(1)
			if landed {
				want = 2
			}
			require.Equal(t, want, seen)
		})
	}
}

// Unload fails waiting requests, signals watchers and stops using the log.
func TestUnload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		defer w.close(t)
		w.topics.set("t", 1)
		ctx := t.Context()
		m := &client{c: w.c, group: "g", id: "m"}
		changes, stop := w.c.Watch("g", "m")
		defer stop()
		_, err := m.join(ctx, "t")
		require.NoError(t, err)
		w.log.gate, w.log.waiting = make(chan struct{}), make(chan struct{}, 1)
		errs := make(chan error)
		go func() { errs <- w.commitAs(m, 1) }()
		<-w.log.waiting
		go func() { errs <- w.commitAs(m, 2) }()
		synctest.Wait()
		leads := atomic.Bool{}
		logs := w.c.opts.Logs
		w.c.opts.Logs = func(ctx context.Context, p int32) (Log, error) {
			if leads.Load() {
				return logs(ctx, p)
			}
			return nil, fmt.Errorf("partition %d: %w", p, ErrNotCoordinator)
		}
		go w.c.Unload(0)
		require.ErrorIs(t, <-errs, ErrNotCoordinator)
		require.ErrorIs(t, <-errs, ErrNotCoordinator)
		<-changes
		synctest.Wait()
		w.log.gate = nil
		require.Equal(t, 1, w.log.appendCount(), "only the join")
		_, err = m.beat(ctx)
		require.ErrorIs(t, err, ErrNotCoordinator)
		require.ErrorIs(t, w.c.Load(ctx, 0), ErrNotCoordinator)
		groups, of, err := w.c.ListCoordinated(ctx, ListFilter{})
		require.NoError(t, err)
		require.Empty(t, groups)
		require.Equal(t, []int32{}, of)

		leads.Store(true)
		require.NoError(t, w.commitAs(m, 3))
		groups, err = w.c.ListGroups(ctx, ListFilter{States: []State{StateStable}, Protocols: []Protocol{ProtocolConsumer}})
		require.NoError(t, err)
		require.Len(t, groups, 1)
	})
}

func (w *world) commitAs(m *client, offset base.Offset) error {
	_, err := w.c.CommitOffsets(context.Background(), CommitRequest{Group: m.group, Member: m.id, Epoch: m.epoch,
		Offsets: []OffsetCommit{{Topic: "t", Offset: offset}}})
	return err
}

// Close fails waiting and later requests, and signals watchers.
func TestClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		w.topics.set("t", 1)
		m := &client{c: w.c, group: "g", id: "m"}
		changes, stop := w.c.Watch("g", "m")
		_, err := m.join(t.Context(), "t")
		require.NoError(t, err)
		w.log.gate, w.log.waiting = make(chan struct{}), make(chan struct{}, 1)
		errs := make(chan error)
		go func() { errs <- w.commitAs(m, 1) }()
		<-w.log.waiting
		require.NoError(t, err)
		go func() { errs <- w.c.Close() }()
		for range 2 {
			if err := <-errs; err != nil {
				require.ErrorIs(t, err, ErrClosed)
			}
		}
		<-changes
		require.NoError(t, w.c.Close())
		require.ErrorIs(t, w.commitAs(m, 1), ErrClosed)
		require.ErrorIs(t, w.c.Load(t.Context(), 0), ErrClosed)
		w.c.Unload(0)
		stop()
		stop()
	})
}

// A request that is canceled while queued is not applied. A request whose append is in flight may
// be.
func TestCancelledRequests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		defer w.close(t)
		w.topics.set("t", 1)
		require.NoError(t, w.c.Load(t.Context(), 0))
		w.log.gate, w.log.waiting = make(chan struct{}), make(chan struct{}, 1)
		ctx, cancel := context.WithCancel(t.Context())
		errs := make(chan error)
		commit := func(offset base.Offset) {
			_, err := w.c.CommitOffsets(ctx, CommitRequest{Group: "g", Offsets: []OffsetCommit{{Topic: "t", Offset: offset}}})
			errs <- err
		}
		go commit(1)
		<-w.log.waiting
		go commit(2)
		synctest.Wait()
		cancel()
		require.ErrorIs(t, <-errs, context.Canceled)
		require.ErrorIs(t, <-errs, context.Canceled)
		w.log.gate <- struct{}{}
		w.log.gate = nil
		got, err := w.c.FetchOffsets(t.Context(), FetchRequest{Group: "g"})
		require.NoError(t, err)
		require.Equal(t, base.Offset(1), got[0].Offset)
		_, err = w.c.FetchOffsets(ctx, FetchRequest{Group: "g"})
		require.ErrorIs(t, err, context.Canceled)
	})
}

// A partition with a corrupt record is not served, the error identifies the record, and nothing is
// written.
func TestCorruptLog(t *testing.T) {
	w := newWorld(t, nil)
	defer w.close(t)
	w.log.add(noProducer, []KV{{Key: []byte{0, 4, 9, 9}, Value: []byte{1}}, {Key: groupKey(keyTarget, "g"), Value: []byte{0, 0, 1}}})
	_, err := w.c.FetchOffsets(t.Context(), FetchRequest{Group: "g"})
	require.ErrorIs(t, err, ErrNotAvailable)
	require.ErrorIs(t, err, ErrCorrupt)
	require.ErrorContains(t, err, "offset 1")
	require.ErrorContains(t, err, "0006000167")
	require.Zero(t, w.log.appendCount())
}

// Members that heartbeat only when signaled, or to acknowledge a revocation, converge without any
// time passing.
func TestWatchersMakeRebalancesQuick(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		defer w.close(t)
		w.topics.set("t", 100)
		begin := time.Now()
		var members sync.WaitGroup
		member := func(id string) (leave context.CancelFunc) {
			ctx, cancel := context.WithCancel(context.Background())
			members.Go(func() {
				m := &client{c: w.c, group: "g", id: id}
				changes, stop := w.c.Watch("g", id)
				defer stop()
				if _, err := m.join(ctx, "t"); err != nil {
					t.Error(err)
					return
				}
				for {
					for m.needsAck {
						if _, err := m.beat(context.Background()); err != nil {
							t.Error(err)
							return
						}
					}
					select {
					case <-changes:
						m.needsAck = true // send Owned even though it is unchanged
					case <-ctx.Done():
						if err := m.leave(context.Background(), LeaveEpoch); err != nil {
							t.Error(err)
						}
						return
					}
				}
			})
			return cancel
		}
		var leave []context.CancelFunc
		stable := func(n int) {
			synctest.Wait()
			d, err := w.c.DescribeGroup(context.Background(), "g")
			require.NoError(t, err)
			require.Equal(t, StateStable, d.State, "%+v", d)
			require.Len(t, d.Members, n)
			for _, m := range d.Members {
				require.InDelta(t, 100/n, len(m.Assigned[0].Partitions), 1)
			}
		}
		for i := range 20 {
			leave = append(leave, member(fmt.Sprintf("m%02d", i)))
		}
		stable(20)
		w.topics.set("t", 140)
		w.topics.set("t", 100) // topics never shrink, but it must do no harm
		stable(20)
		for _, l := range leave[:15] {
			l()
		}
		stable(5)
		require.Equal(t, begin, time.Now())
		for _, l := range leave[15:] {
			l()
		}
		members.Wait()
	})
}

// A deleted topic's offsets are removed from the log, not just hidden.
func TestDeletedTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		defer w.close(t)
		w.topics.set("t", 1)
		_, err := w.c.ResetOffsets(t.Context(), ResetRequest{Group: "g", Offsets: []OffsetCommit{{Topic: "t", Offset: 1}}})
		require.NoError(t, err)
		require.Contains(t, w.replayed(t), "offset")
		w.topics.set("t", 0)
		synctest.Wait()
		require.NotContains(t, w.replayed(t), "offset")
	})
}

// In a cluster, recreating a topic can itself cause the failover.
func TestCommitForRecreatedTopicAfterFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nil)
		defer w.close(t)
		w.topics.set("t", 1)
		m := &client{c: w.c, group: "g", id: "m"}
		_, err := m.join(t.Context(), "t")
		require.NoError(t, err)
		w.topics.set("t", 0)
		w.topics.set("t", 1)
		synctest.Wait()
		w.c.Unload(0)
		results, err := w.c.CommitOffsets(t.Context(), CommitRequest{Group: "g", Member: "m", Epoch: m.epoch, Offsets: []OffsetCommit{{Topic: "t", Offset: 10}}})
		require.NoError(t, err)
		require.ErrorIs(t, results[0].Err, ErrUnknownTopicOrPartition)
	})
}

// As in Kafka, a group that only stores offsets remains after its last offset is deleted. It then
// has no record, so it disappears at the next expiry check or failover.
func TestGroupWithoutOffsets(t *testing.T) {
	for name, end := range map[string]func(*world){
		"expiry":    func(w *world) { time.Sleep(w.c.opts.OffsetsRetentionCheckInterval) },
		"take-over": func(w *world) { w.c.Unload(0) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, nil)
				defer w.close(t)
				w.topics.set("t", 1)
				_, err := w.c.CommitOffsets(t.Context(), CommitRequest{Group: "g", Member: "m", Epoch: -1, Offsets: []OffsetCommit{{Topic: "t", Offset: 1}}})
				require.NoError(t, err)
				w.topics.set("t", 0)
				synctest.Wait()
				d, err := w.c.DescribeGroup(t.Context(), "g")
				require.NoError(t, err)
				require.Equal(t, StateEmpty, d.State)
				var live string
				w.inside(t, func(_ require.TestingT, s *state) { live = s.dump() })
				require.Equal(t, w.replayed(t), live)

				end(w)
				synctest.Wait()
				_, err = w.c.DescribeGroup(t.Context(), "g")
				require.ErrorIs(t, err, ErrGroupNotFound)
			})
		})
	}
}

// Errors identify the group, member or partition.
func TestErrorMessages(t *testing.T) {
	w := newWorld(t, nil)
	defer w.close(t)
	w.topics.set("t", 1)
	m := &client{c: w.c, group: "billing", id: "m", instance: "i"}
	_, err := m.join(t.Context(), "t")
	require.NoError(t, err)
	_, err = m.send(t.Context(), HeartbeatRequest{Epoch: 7})
	require.EqualError(t, err, `group "billing", member "m" (instance "i"), epoch 7, expected 1: FENCED_MEMBER_EPOCH: the member epoch does not match`)
	require.EqualError(t, w.c.DeleteGroup(t.Context(), "billing", Origin{}), `group "billing" (Stable): NON_EMPTY_GROUP: the group has members: member count is 1`)
	results, err := w.c.CommitOffsets(t.Context(), CommitRequest{Group: "billing", Member: "m", Epoch: 1, Offsets: []OffsetCommit{{Topic: "t", Partition: 1}}})
	require.NoError(t, err)
	require.EqualError(t, results[0].Err, `group "billing", topic "t", partition 1: UNKNOWN_TOPIC_OR_PARTITION: no such topic or partition: the topic has 1 partitions`)
}

// For the race detector: runs all operations from many goroutines, with failovers and failures, and
// then checks that the state matches the log.
func TestConcurrentOperations(t *testing.T) {
	w := newWorld(t, nil)
	defer w.close(t)
	w.topics.set("t", 16)
	ctx, cancel := context.WithTimeout(t.Context(), 400*time.Millisecond)
	defer cancel()
	expected := func(err error) bool {
		for _, e := range []error{context.DeadlineExceeded, ErrNotAvailable, ErrNotCoordinator, ErrUnknownMember,
			ErrFencedMemberEpoch, ErrStaleMemberEpoch, ErrGroupNotFound} {
			if errors.Is(err, e) {
				return true
			}
		}
		return err == nil
	}
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				m := &client{c: w.c, group: fmt.Sprintf("g%d", i%2), id: fmt.Sprintf("m%d-%d", i, n)}
				_, stop := w.c.Watch(m.group, m.id)
				_, err := m.join(ctx, "t")
				for range 20 {
					if err == nil {
						_, err = m.beat(ctx)
					}
					if err == nil {
						err = w.commitAs(m, base.Offset(n))
					}
				}
				if err == nil {
					err = m.leave(ctx, LeaveEpoch)
				}
				stop()
				if !expected(err) {
					t.Error(err)
				}
			}
		})
	}
	wg.Go(func() {
		for count := int32(1); ctx.Err() == nil; count++ {
			w.topics.set("u", count)
			_, err := w.c.ListGroups(ctx, ListFilter{})
			if err == nil {
				_, err = w.c.DescribeGroup(ctx, "g0")
			}
			if !expected(err) {
				t.Error(err)
			}
			w.log.mu.Lock()
			w.log.fail = func() (error, bool) { w.log.fail = nil; return errDisk, count%2 == 0 }
			w.log.mu.Unlock()
			w.c.Unload(0)
		}
	})
	wg.Wait()
	w.log.mu.Lock()
	w.log.fail = nil
	w.log.mu.Unlock()
	var live string
	w.inside(t, func(t require.TestingT, s *state) {
		s.valid(t)
		live = s.dump()
	})
	require.Equal(t, live, w.replayed(t))
}

// threeClients returns three clients of one group and a function that checks a heartbeat's result.
func threeClients(t *testing.T, w *world) (a, b, c *client, must func(HeartbeatResponse, error)) {
	of := func(id string) *client { return &client{c: w.c, group: "g", id: id} }
	return of("a"), of("b"), of("c"), func(_ HeartbeatResponse, err error) { t.Helper(); require.NoError(t, err) }
}

// Each revocation gets the full rebalance timeout.
func TestEachRevocationHasItsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, func(o *Options) { o.SessionTimeout = 10 * time.Minute; o.MaxSessionTimeout = time.Hour })
		defer w.close(t)
		ctx := t.Context()
		w.topics.set("t", 3)
		a, b, c, must := threeClients(t, w)
		must(a.join(ctx, "t"))
		must(a.beat(ctx))
		must(b.join(ctx, "t"))
		must(a.beat(ctx)) // told to revoke; the rebalance timeout is one minute
		time.Sleep(50 * time.Second)
		must(c.join(ctx, "t")) // requires a second revocation
		must(a.beat(ctx))      // acknowledges the first, is told of the second
		time.Sleep(20 * time.Second)
		must(a.beat(ctx)) // acknowledges the second after 20 s
	})
}

// Kafka's client sends Owned only after a change or a heartbeat without a response. Such a client
// is assigned a partition in a lost response, and the partition is then revoked.
func TestRevokeAfterLostResponse(t *testing.T) {
	w := newWorld(t, nil)
	defer w.close(t)
	ctx := t.Context()
	w.topics.set("t", 2)
	a, b, c, must := threeClients(t, w)
	must(a.join(ctx, "t"))
	must(b.join(ctx, "t"))
	for range 3 {
		must(a.beat(ctx))
		must(b.beat(ctx))
	}
	require.Equal(t, "t:0", show(a.assigned))
	require.NoError(t, b.leave(ctx, LeaveEpoch))
	lost := *a
	must(lost.beat(ctx)) // a does not receive the response
	require.Equal(t, "t:0,1", show(lost.assigned))
	must(c.join(ctx, "t"))
	must(a.send(ctx, HeartbeatRequest{Epoch: a.epoch, Topics: a.topics, RebalanceTimeout: minute, Owned: a.owned}))
	require.Equal(t, "t:0", show(a.assigned)) // same as it owns, so it reports nothing
	for range 10 {
		must(a.send(ctx, HeartbeatRequest{Epoch: a.epoch}))
		must(c.beat(ctx))
	}
	require.Equal(t, "t:1", show(c.assigned))
}

// A static classic member that has joined but has no assignment yet is replaced by a KIP-848 member
// with the same instance id. The new member must get all partitions.
func TestUpgradeReplacesUnassignedStaticMember(t *testing.T) {
	w := newWorld(t, func(o *Options) { o.Classic.InitialRebalanceDelay = -1 })
	defer w.close(t)
	ctx := t.Context()
	w.topics.set("t", 2)
	_, err := w.c.JoinGroup(ctx, JoinRequest{Group: "g", InstanceID: "i", SessionTimeout: 10 * time.Second, RebalanceTimeout: minute,
		ProtocolType: "consumer", Protocols: []JoinProtocol{{"range", owning(nil, "t")}}})
	require.NoError(t, err)
	a := &client{c: w.c, group: "g", id: "a", instance: "i"}
	_, err = a.join(ctx, "t")
	require.NoError(t, err)
	for range 3 {
		_, err = a.beat(ctx)
		require.NoError(t, err)
	}
	require.Equal(t, "t:0,1", show(a.assigned))
}
