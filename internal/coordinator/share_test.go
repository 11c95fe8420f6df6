package coordinator

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

// memLeaders is an in-memory SharePartitions that follows the documented rules for state epochs.
type memLeaders struct {
	mu        sync.Mutex
	enableErr error
	worker    bool
	workerErr error
	states    map[shareKey]shareState
	// down are the partitions whose calls hang until ctx is done. They are kept in late.
	down map[int32]bool
	late []func() error
}

type shareKey struct {
	group string
	topicPartition
}

type shareState struct {
	epoch int64
	live  bool
	start base.Offset
}

var _ SharePartitions = (*memLeaders)(nil)

func (l *memLeaders) Enable(context.Context) error { return l.enableErr }

func (l *memLeaders) StoreDefaults(context.Context, string) error { return nil }

func (l *memLeaders) HasWorker(context.Context, string) (bool, error) { return l.worker, l.workerErr }

func (l *memLeaders) Create(ctx context.Context, c ShareChange) []error {
	return l.change(ctx, c, func(s shareState, start base.Offset) shareState {
		if s.live {
			return s
		}
		return shareState{c.Epoch, true, start}
	})
}

func (l *memLeaders) Reset(ctx context.Context, c ShareChange) []error {
	return l.change(ctx, c, func(s shareState, start base.Offset) shareState {
		if s.live && s.epoch == c.Epoch {
			return s
		}
		return shareState{c.Epoch, true, start}
	})
}

func (l *memLeaders) Delete(ctx context.Context, c ShareChange) []error {
	return l.change(ctx, c, func(shareState, base.Offset) shareState { return shareState{epoch: c.Epoch} })
}

func (l *memLeaders) change(ctx context.Context, c ShareChange, next func(shareState, base.Offset) shareState) []error {
	errs := make([]error, len(c.Partitions))
	var hung []int
	l.mu.Lock()
	for i, p := range c.Partitions {
		apply := func() error {
			k := shareKey{c.Group, topicPartition{c.ID, p.Partition}}
			state := next(l.states[k], p.Offset)
			if state.epoch < l.states[k].epoch {
				return fmt.Errorf("state epoch %d is stale", c.Epoch)
			}
			l.states[k] = state
			return nil
		}
		if l.down[p.Partition] {
			hung, l.late = append(hung, i), append(l.late, apply)
		} else {
			errs[i] = apply()
		}
	}
	l.mu.Unlock()
	for _, i := range hung {
		<-ctx.Done()
		errs[i] = ctx.Err()
	}
	return errs
}

func (l *memLeaders) Describe(_ context.Context, group string, tp TopicPartitions) (out []ShareProgress) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range tp.Partitions {
		progress := NoShareProgress()
		if s := l.states[shareKey{group, topicPartition{tp.ID, p}}]; l.down[p] {
			progress = ShareProgress{Err: errDisk}
		} else if s.live {
			progress = ShareProgress{StartOffset: s.start, Lag: 7}
		}
		out = append(out, progress)
	}
	return out
}

// shareWorld is a world with share groups and a topic t of three partitions. Its methods are about
// group g.
type shareWorld struct {
	*world
	t       *testing.T
	leaders *memLeaders
}

func runShare(t *testing.T, change func(*Options), test func(t *testing.T, w *shareWorld)) {
	synctest.Test(t, func(t *testing.T) {
		w := &shareWorld{t: t, leaders: &memLeaders{states: map[shareKey]shareState{}, down: map[int32]bool{}}}
		w.world = newWorld(t, func(o *Options) {
			o.Share.Partitions = w.leaders
			if change != nil {
				change(o)
			}
		})
		defer func() { w.close(t) }()
		w.topics.set("t", 3)
		test(t, w)
	})
}

// failover replaces the coordinator with one that replays the compacted log.
func (w *shareWorld) failover() {
	w.close(w.t)
	w.log.compact(false)
	w.start(w.t)
}

// beat sends a heartbeat, and returns the member epoch and the assignment, "same" or the error code.
func (w *shareWorld) beat(member string, epoch int32, topics ...string) (int32, string) {
	resp, err := w.c.ShareHeartbeat(w.t.Context(), ShareHeartbeatRequest{Group: "g", Member: member, Epoch: epoch, Topics: topics})
	switch {
	case err != nil:
		return epoch, code(err)
	case resp.Assignment == nil:
		return resp.Epoch, "same"
	}
	return resp.Epoch, show(resp.Assignment.Topics)
}

// expect is like beat but checks the result.
func (w *shareWorld) expect(want, member string, epoch int32, topics ...string) int32 {
	w.t.Helper()
	epoch, got := w.beat(member, epoch, topics...)
	require.Equal(w.t, want, got)
	return epoch
}

// starts returns the start offsets that the leaders store for topic t, with "-" for no state.
func (w *shareWorld) starts() string {
	topic, _ := w.topics.Topic("t")
	var words []any
	for p := range topic.Partitions {
		if s := w.leaders.states[shareKey{"g", topicPartition{topic.ID, p}}]; s.live {
			words = append(words, s.start)
		} else {
			words = append(words, "-")
		}
	}
	return fmt.Sprint(words)
}

func (w *shareWorld) describe() GroupDescription {
	d, err := w.c.DescribeGroup(w.t.Context(), "g")
	require.NoError(w.t, err)
	return d
}

func TestShareMemberEpochs(t *testing.T) {
	runShare(t, func(o *Options) { o.Share.GroupMaxSize = 2 }, func(t *testing.T, w *shareWorld) {
		w.expect("GROUP_ID_NOT_FOUND", "a", 1)
		first := w.expect("t:0,1,2", "a", JoinEpoch, "t", "later", "__consumer_offsets")
		appends := w.log.appendCount()
		require.Equal(t, first, w.expect("same", "a", first))
		w.expect("t:0,1,2", "a", first, "t", "later", "__consumer_offsets")
		require.Equal(t, appends, w.log.appendCount(), "an unchanged heartbeat writes nothing")

		b := w.expect("t:0,1,2", "b", JoinEpoch, "t")
		w.expect("GROUP_MAX_SIZE_REACHED", "c", JoinEpoch, "t")
		w.expect("UNKNOWN_MEMBER_ID", "c", b)
		w.expect("FENCED_MEMBER_EPOCH", "a", b+1)
		missed := w.expect("same", "a", first)

		// Member a misses two responses with new epochs.
		w.topics.set("later", 1)
		w.topics.set("__consumer_offsets", 1)
		w.expect("later:0 t:0,1,2", "a", first)
		w.failover()
		a := w.expect("later:0 t:0,1,2", "a", first)
		w.expect("FENCED_MEMBER_EPOCH", "a", missed)
		a = w.expect("later:0", "a", a, "later")
		w.expect("later:0", "a", JoinEpoch, "later")

		require.Equal(t, LeaveEpoch, w.expect("same", "a", LeaveEpoch))
		w.expect("UNKNOWN_MEMBER_ID", "a", a)
		w.expect("-", "b", b, []string{}...)
	})
}

func TestShareHeartbeatValidation(t *testing.T) {
	runShare(t, nil, func(t *testing.T, w *shareWorld) {
		topics := []string{"t"}
		for name, req := range map[string]ShareHeartbeatRequest{
			"no group":    {Member: "a", Topics: topics},
			"no member":   {Group: "g", Topics: topics},
			"long member": {Group: "g", Member: string(make([]byte, 37)), Topics: topics},
			"long rack":   {Group: "g", Member: "a", Topics: topics, Rack: string(make([]byte, 1<<15))},
			"epoch":       {Group: "g", Member: "a", Epoch: StaticLeaveEpoch},
			"no topics":   {Group: "g", Member: "a", Topics: []string{}},
			"empty topic": {Group: "g", Member: "a", Topics: []string{""}},
		} {
			_, err := w.c.ShareHeartbeat(t.Context(), req)
			require.ErrorIs(t, err, ErrInvalidRequest, name)
		}
		require.Zero(t, w.log.appendCount())
	})
}

// Nothing is written while an older build could read it.
func TestShareUnsupported(t *testing.T) {
	runShare(t, nil, func(t *testing.T, w *shareWorld) {
		check := func(want error) {
			_, err := w.c.ShareHeartbeat(t.Context(), ShareHeartbeatRequest{Group: "g", Member: "a", Topics: []string{"t"}})
			require.ErrorIs(t, err, want)
			_, err = w.c.AlterShareOffsets(t.Context(), "g", nil, Origin{})
			require.ErrorIs(t, err, want)
			require.ErrorIs(t, w.c.RegisterShareGroup(t.Context(), "g", []string{"t"}), want)
			require.Zero(t, w.log.appendCount())
		}
		w.leaders.enableErr = errDisk
		check(ErrNotAvailable)
		w.opts.Share.Partitions = nil
		w.failover()
		check(ErrShareUnsupported)
	})
}

func TestShareSessionExpiry(t *testing.T) {
	settings := func(string) GroupSettings { return GroupSettings{ShareSessionTimeout: 10 * time.Second} }
	runShare(t, func(o *Options) { o.GroupSettings, o.OffsetsRetention = settings, time.Minute }, func(t *testing.T, w *shareWorld) {
		a := w.expect("t:0,1,2", "a", JoinEpoch, "t")
		b := w.expect("t:0,1,2", "b", JoinEpoch, "t")
		before := w.describe()
		time.Sleep(9 * time.Second)
		w.failover()
		require.Equal(t, before, w.describe())
		time.Sleep(9 * time.Second) // the failover restarted the sessions
		w.expect("same", "a", a)
		time.Sleep(2 * time.Second)
		w.expect("UNKNOWN_MEMBER_ID", "b", b)
		require.Equal(t, StateStable, w.describe().State)
		time.Sleep(time.Hour)
		require.Equal(t, StateEmpty, w.describe().State, "the group itself does not expire")
	})
}

func TestShareAssignsPartitionsWithState(t *testing.T) {
	runShare(t, nil, func(t *testing.T, w *shareWorld) {
		w.leaders.down[1] = true
		a := w.expect("t:0,2", "a", JoinEpoch, "t")
		w.failover()
		clear(w.leaders.down)
		a = w.expect("t:0,1,2", "a", a)
		w.topics.set("t", 4)
		a = w.expect("t:0,1,2,3", "a", a)
		require.Equal(t, "[-1 -1 -1 -2]", w.starts(), "an added partition starts at its first record")

		w.topics.set("t", 0)
		a = w.expect("-", "a", a)
		w.topics.set("t", 1)
		w.expect("t:0", "a", a)
		require.Equal(t, "[-1]", w.starts())
	})
}

func TestShareAssignmentCoversLargeTopics(t *testing.T) {
	for _, n := range []int{64, 65, 129, 1000} {
		for _, members := range []int{1, 2, 3, 7, 70} {
			s, topic := newState(), &shareTopic{name: "t"}
			for p := range int32(n) {
				topic.ready = append(topic.ready, p)
			}
			g := s.shareGroup("g")
			g.topics[TopicID{1}] = topic
			s.shareMember("g", "other").meta.topics = []string{"u"}
			for i := range members {
				s.shareMember("g", fmt.Sprint(i)).meta.topics = []string{"t"}
			}
			all := partitionSet{}
			for i := range members {
				list := g.assign(fmt.Sprint(i))[TopicID{1}]
				require.Len(t, list, max(shareWindow, (n+members-1)/members))
				all.add(TopicID{1}, list...)
			}
			require.Equal(t, topic.ready, all[TopicID{1}], "%d partitions, %d members", n, members)
			require.Empty(t, g.assign("other"))
		}
	}
}

func TestShareGroupIDConflicts(t *testing.T) {
	runShare(t, func(o *Options) { o.MaxGroups = 2 }, func(t *testing.T, w *shareWorld) {
		ctx := t.Context()
		offsets := []OffsetCommit{{Topic: "t", Offset: 1}}
		require.NoError(t, w.c.RegisterShareGroup(ctx, "g", []string{"t", "missing"}))
		require.Equal(t, "[-1 -1 -1]", w.starts())

		consumer := &client{c: w.c, group: "g"}
		_, err := consumer.join(ctx, "t")
		require.ErrorIs(t, err, ErrGroupNotFound)
		_, err = w.c.JoinGroup(ctx, JoinRequest{Group: "g", SessionTimeout: time.Minute, ProtocolType: "consumer", Protocols: []JoinProtocol{{Name: "range"}}})
		require.ErrorIs(t, err, ErrInconsistentProtocol)
		require.ErrorIs(t, w.c.ClassicHeartbeat(ctx, ClassicHeartbeatRequest{Group: "g", Member: "a"}), ErrUnknownMember)
		for _, req := range []CommitRequest{{Epoch: -1}, {Member: "a", Epoch: 1}, {Epoch: -1, Producer: w.log.producer(1)}, {Epoch: -1, Payload: 1}} {
			req.Group, req.Offsets = "g", offsets
			_, err = w.c.CommitOffsets(ctx, req)
			require.ErrorIs(t, err, ErrGroupNotFound, "%+v", req)
		}
		_, err = w.c.ResetOffsets(ctx, ResetRequest{Group: "g", Offsets: offsets})
		require.ErrorIs(t, err, ErrGroupNotFound)
		_, err = w.c.DeleteOffsets(ctx, DeleteRequest{Group: "g"})
		require.ErrorIs(t, err, ErrGroupNotFound)

		require.NoError(t, w.c.DeleteGroup(ctx, "g", Origin{}))
		require.Equal(t, "[- - -]", w.starts())
		_, err = w.c.ResetOffsets(ctx, ResetRequest{Group: "g", Offsets: offsets})
		require.NoError(t, err)
		w.failover()
		w.leaders.enableErr = errDisk // a rejected request must not raise the format
		w.expect("GROUP_ID_NOT_FOUND", "a", JoinEpoch, "t")
		require.ErrorIs(t, w.c.RegisterShareGroup(ctx, "g", nil), ErrGroupNotFound)
		_, err = w.c.AlterShareOffsets(ctx, "g", nil, Origin{})
		require.ErrorIs(t, err, ErrGroupNotFound)
		_, err = w.c.DeleteShareOffsets(ctx, "g", nil, Origin{})
		require.ErrorIs(t, err, ErrGroupNotFound)

		w.leaders.enableErr = nil
		require.NoError(t, w.c.RegisterShareGroup(ctx, "h", nil))
		w.leaders.enableErr = errDisk
		require.ErrorIs(t, w.c.RegisterShareGroup(ctx, "i", nil), ErrGroupMaxSize)
		_, err = w.c.ResetOffsets(ctx, ResetRequest{Group: "i", Offsets: offsets})
		require.ErrorIs(t, err, ErrGroupMaxSize)
		list, err := w.c.ListGroups(ctx, ListFilter{})
		require.NoError(t, err)
		require.Equal(t, []GroupListing{{"g", StateEmpty, ProtocolNone, ""}, {"h", StateEmpty, ProtocolShare, "share"}}, list)
	})
}

func TestShareOffsets(t *testing.T) {
	runShare(t, nil, func(t *testing.T, w *shareWorld) {
		ctx := t.Context()
		_, err := w.c.AlterShareOffsets(ctx, "g", []ShareOffset{{"t", 0, 5}, {"t", 0, 6}}, Origin{})
		require.ErrorIs(t, err, ErrInvalidRequest)
		w.leaders.down[2] = true
		results, err := w.c.AlterShareOffsets(ctx, "g", []ShareOffset{{"t", 0, 5}, {"t", 1, -1}, {"t", 2, 5}, {"t", 3, 5}, {"u", 0, 5}}, Origin{})
		require.NoError(t, err)
		for i, want := range []error{nil, ErrInvalidRequest, ErrNotAvailable, ErrUnknownTopicOrPartition, ErrUnknownTopicOrPartition} {
			require.ErrorIs(t, results[i].Err, want, i)
		}
		all, err := w.c.DescribeShareOffsets(ctx, "g", nil)
		require.NoError(t, err)
		require.Equal(t, []ShareProgress{{StartOffset: 5, Lag: 7}, NoShareProgress()}, all[0].Progress[:2])
		require.ErrorIs(t, all[0].Progress[2].Err, ErrNotAvailable)
		some, err := w.c.DescribeShareOffsets(ctx, "g", []TopicPartitions{{Topic: "t", Partitions: []int32{9, 0, -1}}, {Topic: "u", Partitions: []int32{0}}})
		require.NoError(t, err)
		require.Equal(t, []ShareProgress{NoShareProgress(), {StartOffset: 5, Lag: 7}, NoShareProgress()}, some[0].Progress)
		require.Equal(t, []ShareProgress{NoShareProgress()}, some[1].Progress)

		clear(w.leaders.down)
		require.NoError(t, w.leaders.late[0](), "the reset succeeds, but the coordinator does not learn of it")
		w.expect("t:0,1,2", "a", JoinEpoch, "t")
		_, err = w.c.AlterShareOffsets(ctx, "g", []ShareOffset{{"t", 0, 9}}, Origin{})
		require.ErrorIs(t, err, ErrNonEmptyGroup)
		_, err = w.c.DeleteShareOffsets(ctx, "g", []string{"t"}, Origin{})
		require.ErrorIs(t, err, ErrNonEmptyGroup)
		require.ErrorIs(t, w.c.DeleteGroup(ctx, "g", Origin{}), ErrNonEmptyGroup)
		require.Equal(t, "[5 -1 5]", w.starts())

		w.expect("same", "a", LeaveEpoch)
		deleted, err := w.c.DeleteShareOffsets(ctx, "g", []string{"t", "u"}, Origin{})
		require.NoError(t, err)
		require.NoError(t, deleted[0].Err)
		require.ErrorIs(t, deleted[1].Err, ErrUnknownTopicOrPartition)
		require.Equal(t, "[- - -]", w.starts())
		all, err = w.c.DescribeShareOffsets(ctx, "g", nil)
		require.NoError(t, err)
		require.Empty(t, all)
	})
}

// Calls that reach a leader late change nothing, even after the group was deleted and its records
// were compacted away.
func TestShareStateEpochsFenceLateCalls(t *testing.T) {
	runShare(t, nil, func(t *testing.T, w *shareWorld) {
		ctx := t.Context()
		w.leaders.down[1] = true
		require.ErrorIs(t, w.c.RegisterShareGroup(ctx, "g", []string{"t"}), ErrNotAvailable)
		_, err := w.c.AlterShareOffsets(ctx, "g", []ShareOffset{{"t", 1, 5}}, Origin{})
		require.NoError(t, err)
		require.ErrorIs(t, w.c.DeleteGroup(ctx, "g", Origin{}), ErrNotAvailable)
		clear(w.leaders.down)
		require.NoError(t, w.c.DeleteGroup(ctx, "g", Origin{}))
		require.Len(t, w.leaders.late, 3)
		require.Error(t, w.leaders.late[0](), "Create")
		require.Error(t, w.leaders.late[1](), "Reset")

		w.failover()
		require.NoError(t, w.c.RegisterShareGroup(ctx, "g", []string{"t"}))
		require.Error(t, w.leaders.late[2](), "Delete")
		require.Equal(t, "[-1 -1 -1]", w.starts())
	})
}

// After a quorum loss, the leaders may know epochs that the coordinator has lost.
func TestShareEpochsSurviveLostRecords(t *testing.T) {
	runShare(t, nil, func(t *testing.T, w *shareWorld) {
		ctx := t.Context()
		require.NoError(t, w.c.RegisterShareGroup(ctx, "g", []string{"t"}))
		w.leaders.down[1] = true
		require.ErrorIs(t, w.c.DeleteGroup(ctx, "g", Origin{}), ErrNotAvailable)
		clear(w.leaders.down)
		kept := len(w.log.entries)
		for range 3 {
			require.NoError(t, w.c.DeleteGroup(ctx, "g", Origin{}))
			require.NoError(t, w.c.RegisterShareGroup(ctx, "g", []string{"t"}))
		}
		w.close(t)
		w.log.entries = w.log.entries[:kept]
		time.Sleep(time.Second)
		w.start(t)
		require.NoError(t, w.c.DeleteGroup(ctx, "g", Origin{}))
		require.NoError(t, w.c.RegisterShareGroup(ctx, "g", []string{"t"}))
	})
}

// A creation whose result arrives after a deletion does not mark the partitions as ready.
func TestShareDeletionOvertakesCreation(t *testing.T) {
	runShare(t, nil, func(t *testing.T, w *shareWorld) {
		w.leaders.down[1] = true
		registered := make(chan error)
		go func() { registered <- w.c.RegisterShareGroup(t.Context(), "g", []string{"t"}) }()
		synctest.Wait()
		time.Sleep(time.Second)
		w.leaders.mu.Lock()
		w.leaders.down = map[int32]bool{0: true}
		w.leaders.mu.Unlock()
		go func() { registered <- w.c.DeleteGroup(t.Context(), "g", Origin{}) }()
		require.ErrorIs(t, <-registered, ErrNotAvailable)
		require.ErrorIs(t, <-registered, ErrNotAvailable)
		w.expect("-", "a", JoinEpoch, "t")
		clear(w.leaders.down)
		w.expect("t:0,1,2", "a", JoinEpoch, "t")
		require.Equal(t, "[-1 -1 -1]", w.starts())
	})
}

// A reset takes effect although a creation that began later reaches the leader first.
func TestShareCreationOvertakesReset(t *testing.T) {
	runShare(t, nil, func(t *testing.T, w *shareWorld) {
		w.leaders.down[1] = true
		_, err := w.c.AlterShareOffsets(t.Context(), "g", []ShareOffset{{"t", 1, 5}}, Origin{})
		require.NoError(t, err)
		clear(w.leaders.down)
		require.NoError(t, w.c.RegisterShareGroup(t.Context(), "g", []string{"t"}))
		require.NoError(t, w.leaders.late[0]())
		require.Equal(t, "[-1 5 -1]", w.starts())
	})
}

// Whichever append fails, stored or not, a member is assigned only partitions with state, and a
// deleted group leaves none.
func TestShareAppendFailures(t *testing.T) {
	for _, landed := range []bool{false, true} {
		for at, failed := 0, true; failed; at++ {
			runShare(t, nil, func(t *testing.T, w *shareWorld) {
				n := 0
				w.log.fail = func() (error, bool) {
					if n++; n-1 == at {
						return errDisk, landed
					}
					return nil, true
				}
				_, _ = w.c.AlterShareOffsets(t.Context(), "g", []ShareOffset{{"t", 0, 5}}, Origin{}) // may fail
				_, _ = w.c.DeleteShareOffsets(t.Context(), "g", []string{"t"}, Origin{})             // may fail
				w.beat("a", JoinEpoch, "t")
				w.expect("t:0,1,2", "a", JoinEpoch, "t")
				require.NotContains(t, w.starts(), "- ")
				require.NotContains(t, w.starts(), "-]")
				w.beat("a", LeaveEpoch)
				w.beat("a", LeaveEpoch)
				_ = w.c.DeleteGroup(t.Context(), "g", Origin{}) // may fail
				if err := w.c.DeleteGroup(t.Context(), "g", Origin{}); err != nil {
					require.ErrorIs(t, err, ErrGroupNotFound)
				}
				require.Equal(t, "[- - -]", w.starts())
				w.log.compact(false)
				require.Len(t, w.log.entries, 1, "only the state epoch remains")
				failed = n > at
			})
		}
	}
}

func TestShareWorkerPreventsResetAndDeletion(t *testing.T) {
	runShare(t, nil, func(t *testing.T, w *shareWorld) {
		require.NoError(t, w.c.RegisterShareGroup(t.Context(), "g", []string{"t"}))
		for want, failure := range map[error]error{ErrNonEmptyGroup: nil, ErrNotAvailable: errDisk} {
			w.leaders.worker, w.leaders.workerErr = failure == nil, failure
			_, err := w.c.AlterShareOffsets(t.Context(), "g", []ShareOffset{{"t", 0, 5}}, Origin{})
			require.ErrorIs(t, err, want)
			_, err = w.c.DeleteShareOffsets(t.Context(), "g", []string{"t"}, Origin{})
			require.ErrorIs(t, err, want)
			require.ErrorIs(t, w.c.DeleteGroup(t.Context(), "g", Origin{}), want)
			require.Equal(t, "[-1 -1 -1]", w.starts())
		}
	})
}

func TestShareLateAdminRequests(t *testing.T) {
	runShare(t, nil, func(t *testing.T, w *shareWorld) {
		require.NoError(t, w.c.RegisterShareGroup(t.Context(), "g", []string{"t"}))
		now := time.Now()
		from := Origin{Client: "admin", Arrival: base.Arrival{Connected: now, Confirmed: now, Drained: now, Received: now}}
		w.log.since = now.Add(time.Second)
		w.failover()
		_, err := w.c.AlterShareOffsets(t.Context(), "g", []ShareOffset{{"t", 0, 5}}, from)
		require.ErrorIs(t, err, ErrLate)
		_, err = w.c.DeleteShareOffsets(t.Context(), "g", []string{"t"}, from)
		require.ErrorIs(t, err, ErrLate)
		require.ErrorIs(t, w.c.DeleteGroup(t.Context(), "g", from), ErrLate)
		require.Equal(t, "[-1 -1 -1]", w.starts())
	})
}

func TestShareStateReachesTopicsBehindUnavailableOnes(t *testing.T) {
	runShare(t, nil, func(t *testing.T, w *shareWorld) {
		w.leaders.down[1] = true
		var topics []string
		for i := range shareConcurrency + 2 {
			topics = append(topics, fmt.Sprint("t", i))
			w.topics.set(topics[i], 2)
		}
		for range 30 {
			require.ErrorIs(t, w.c.RegisterShareGroup(t.Context(), "g", topics), ErrNotAvailable)
		}
		require.Len(t, w.leaders.states, len(topics))
	})
}
