package coordinator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/test/testenv"
)

// dump formats the durable state and the state derived from it.
func (s *state) dump() string {
	var out strings.Builder
	for _, id := range sortedKeys(s.groups) {
		g := s.groups[id]
		if (g.classic == nil || g.classic.value == nil) && g.meta == nil && len(g.offsets) == 0 && len(g.pending) == 0 {
			continue // nothing is durable: the first members are still joining, or the last offset was deleted
		}
		fmt.Fprintf(&out, "group %s assignment=%d", id, g.assignmentEpoch)
		if g.meta != nil {
			fmt.Fprintf(&out, " meta=%+v", *g.meta)
		}
		if g.classic != nil && g.classic.value != nil {
			fmt.Fprintf(&out, " classic=%+v", *g.classic.value)
		}
		fmt.Fprintln(&out)
		for _, k := range g.sortedOffsets() {
			newest := base.Offset(-1)
			if v := g.offsets[k]; v != nil {
				known := *v
				newest, known.at = v.at, 0         // may be lower than the real offset
				known.local, known.by = false, nil // not durable
				fmt.Fprintf(&out, "  offset %v %+v\n", k, known)
			}
			for _, producer := range sortedKeys(g.pending[k]) {
				v := *g.pending[k][producer]
				v.local, v.by = false, nil
				fmt.Fprintf(&out, "  pending %v of %d %+v newer=%t\n", k, producer, v, v.at > newest)
			}
		}
		set := func(p partitionSet) {
			for _, id := range p.ids() {
				fmt.Fprintf(&out, " %v%v", id, p[id])
			}
		}
		for _, id := range sortedKeys(g.target) {
			fmt.Fprintf(&out, "  target %s:", id)
			set(g.target[id])
			fmt.Fprintln(&out)
		}
		for _, id := range g.sortedMembers() {
			m := g.members[id]
			meta := *m.meta
			meta.classic = nil
			fmt.Fprintf(&out, "  member %s %+v epoch=%d previous=%d %v assigned", id, meta, m.current.epoch, m.current.previous, m.current.state)
			set(m.current.assigned)
			fmt.Fprint(&out, " revoking")
			set(m.current.revoking)
			fmt.Fprintf(&out, " since %v", m.current.since)
			if c := m.meta.classic; c != nil {
				fmt.Fprintf(&out, " classic %+v", *c)
			}
			fmt.Fprintln(&out)
		}
		for _, name := range sortedKeys(g.static) {
			fmt.Fprintf(&out, "  static %s %s\n", name, g.static[name])
		}
		var owners []string
		for tp, m := range g.owners {
			owners = append(owners, fmt.Sprintf("  owner %v/%d %s", tp.topic, tp.partition, m))
		}
		slices.Sort(owners)
		fmt.Fprintln(&out, strings.Join(owners, "\n"))
	}
	return out.String()
}

// valid checks the invariants of a state.
func (s *state) valid(t require.TestingT) {
	s.validIndex(t)
	pending := 0
	for id, g := range s.groups {
		require.Equal(t, id, g.id)
		require.LessOrEqual(t, g.assignmentEpoch, g.epoch())
		owners := map[topicPartition]string{}
		for id, m := range g.members {
			require.Equal(t, id, m.id)
			require.Positive(t, m.pos)
			require.Same(t, m, s.timers[m.pos-1])
			require.LessOrEqual(t, m.current.epoch, g.assignmentEpoch)
			require.Equal(t, m.current.state == MemberUnrevoked, len(m.current.revoking) > 0)
			if !m.usesClassic() {
				require.Equal(t, m.current.state == MemberUnrevoked, !m.revokeEnds.IsZero())
			}
			claim := func(tp topicPartition) {
				require.NotContains(t, owners, tp, "two owners")
				owners[tp] = id
				require.GreaterOrEqual(t, m.current.sinceOf(tp), JoinEpoch, "assigned at an invalid epoch")
			}
			m.current.assigned.each(claim)
			m.current.revoking.each(claim)
			if m.meta.instanceID != "" {
				require.Equal(t, id, g.static[m.meta.instanceID])
			}
		}
		require.Equal(t, owners, g.owners)
		for k, by := range g.pending {
			require.NotEmpty(t, by)
			for producer, v := range by {
				require.Contains(t, s.open[producer], pendingKey{g.id, k})
				require.Less(t, v.at, s.next)
				pending++
			}
		}
		for id := range g.target {
			require.Contains(t, g.members, id)
		}
		for _, id := range g.static {
			require.Contains(t, g.members, id)
		}
	}
	for _, keys := range s.open {
		require.NotEmpty(t, keys)
		pending -= len(keys)
	}
	require.Zero(t, pending, "state.open matches the pending offsets")
	n, alarms := 0, 0
	for _, g := range s.groups {
		n += len(g.members)
		alarms += g.validClassic(t, s)
	}
	require.Len(t, s.timers, n)
	require.Len(t, s.alarms.heap, alarms)
}

// inside runs fn on the state between cycles. fn runs on the partition's goroutine, so it must fail
// through the t passed to it, whose panic is recovered there.
func (w *world) inside(t require.TestingT, fn func(t require.TestingT, s *state)) {
	_, err := submit(context.Background(), w.c, 0, func(tx *tx) (_ struct{}, err error) {
		f := &failure{}
		defer func() {
			if r := recover(); r != nil {
				if r != any(f) {
					panic(r)
				}
				err = errors.New(f.text)
			}
		}()
		fn(f, tx.state)
		return struct{}{}, nil
	})
	require.NoError(t, err)
}

// failure is a require.TestingT that records failure messages.
type failure struct{ text string }

func (f *failure) Errorf(format string, args ...any) { f.text += fmt.Sprintf(format, args...) }
func (f *failure) FailNow()                          { panic(f) }

// replayed returns the dump of a fresh replay of the log.
func (w *world) replayed(t require.TestingT) string {
	s := newState()
	require.NoError(t, w.log.Replay(context.Background(), func(e Entry) error {
		_, err := s.replay(e)
		return err
	}))
	s.loaded(time.Now(), &Options{SessionTimeout: time.Second})
	return s.dump()
}

// checkCompacted verifies that compaction, first keeping and then dropping tombstones, does not
// change the replayed state.
func (w *world) checkCompacted(t require.TestingT) {
	before := w.replayed(t)
	w.log.compact(true)
	require.Equal(t, before, w.replayed(t))
	w.log.compact(false)
	require.Equal(t, before, w.replayed(t))
}

var errDisk = errors.New("the disk is gone")

// model drives one group and checks its invariants.
type model struct {
	*world
	clock   *fakeclock.Manual
	clients []*client                     // active clients and zombies
	dead    map[*client]bool              // crashed: zombies that still commit and heartbeat, but are not relied on
	unsure  map[*client]bool              // the last response was lost
	offsets map[base.TopicPartition]int64 // committed offsets
	next    int                           // counter for ids and offsets
	counts  map[string]int32

	committed map[base.TopicPartition]time.Time // commit times
	producers map[int64]*modelProducer
	// reads and emptySince describe the group at the last check.
	reads      map[string]bool
	emptySince time.Time
}

// TestModel runs random histories against a simple model. It checks that a partition never has two
// owners, that stale members cannot commit, that the state matches a replay, and that the group
// converges when idle.
func TestModel(t *testing.T) {
	testenv.Sequential(t)
	rapid.Check(t, runModel)
}

func runModel(t *rapid.T) {
	m := newModel(t, map[string]int32{"t": 4, "u": 3})
	defer m.close(t)
	t.Repeat(map[string]func(*rapid.T){
		"join":     m.join,
		"beat":     m.beat,
		"beats":    m.beat,
		"cling":    m.beatWithoutRevoking,
		"commit":   func(t *rapid.T) { m.commit(t, nil) },
		"transact": m.transact,
		"end":      m.end,
		"compact":  m.compact,
		"leave":    m.leave,
		"crash":    m.crash,
		"return":   m.comeBack,
		"topic":    m.topic,
		"advance":  m.advance,
		"failure":  m.failure,
		"takeover": func(*rapid.T) { m.c.Unload(0) },
		"":         m.check,
	})
	m.settle(t)
}

func newModel(t *rapid.T, counts map[string]int32) *model {
	m := &model{clock: fakeclock.NewManual(time.Unix(1_700_000_000, 0)), dead: map[*client]bool{}, unsure: map[*client]bool{}, offsets: map[base.TopicPartition]int64{},
		counts: counts, committed: map[base.TopicPartition]time.Time{}, producers: map[int64]*modelProducer{}}
	retention := rapid.SampledFrom([]time.Duration{-1, minute}).Draw(t, "retention")
	m.world = newWorld(t, func(o *Options) {
		o.OffsetsRetention, o.OffsetsRetentionCheckInterval = retention, 10*time.Second
		o.GroupMaxSize, o.Clock = 6, m.clock
	})
	for _, topic := range sortedKeys(counts) {
		m.topics.set(topic, counts[topic])
	}
	return m
}

func (m *model) pick(t *rapid.T) *client {
	if len(m.clients) == 0 {
		t.Skip("nobody there")
	}
	return rapid.SampledFrom(m.clients).Draw(t, "client")
}

func (m *model) forget(c *client) {
	m.clients = slices.DeleteFunc(m.clients, func(o *client) bool { return o == c })
}

// outcome handles a heartbeat's error as a member does.
func (m *model) outcome(t *rapid.T, c *client, err error) {
	switch {
	case err == nil:
		delete(m.unsure, c)
	case errors.Is(err, ErrUnknownMember), errors.Is(err, ErrFencedMemberEpoch), errors.Is(err, ErrFencedInstance),
		errors.Is(err, ErrUnreleasedInstance), errors.Is(err, ErrGroupMaxSize):
		var typed *MemberError
		if errors.As(err, &typed) {
			require.Equal(t, c.id, typed.Member)
		}
		m.forget(c) // it releases all partitions
	case errors.Is(err, ErrNotAvailable):
		m.unsure[c] = true
	default:
		t.Fatalf("unexpected: %v", err)
	}
}

func (m *model) join(t *rapid.T) {
	m.next++
	c := &client{c: m.c, group: "g", id: fmt.Sprintf("m%d", m.next)}
	if rapid.IntRange(0, 2).Draw(t, "static") == 0 {
		c.instance = rapid.SampledFrom([]string{"i1", "i2"}).Draw(t, "instance")
	}
	m.clients = append(m.clients, c)
	topics := rapid.SampledFrom([][]string{{"t"}, {"u"}, {"t", "u"}}).Draw(t, "topics")
	_, err := c.join(context.Background(), topics...)
	m.outcome(t, c, err)
}

// heartbeat sends c's next heartbeat, a full one if the last response was lost.
func (m *model) heartbeat(t *rapid.T, c *client) {
	ctx := context.Background()
	var err error
	switch {
	case m.unsure[c] && c.epoch == 0:
		_, err = c.join(ctx, c.topics...)
	case m.unsure[c]:
		c.owned, c.needsAck = c.assigned, false
		_, err = c.send(ctx, HeartbeatRequest{Epoch: c.epoch, Topics: c.topics, RebalanceTimeout: minute,
			Owned: append([]TopicPartitions{}, c.owned...)})
	default:
		_, err = c.beat(ctx)
	}
	m.outcome(t, c, err)
}

func (m *model) beat(t *rapid.T) { m.heartbeat(t, m.pick(t)) }

// beatWithoutRevoking sends a heartbeat that reports that the member has not revoked anything yet.
func (m *model) beatWithoutRevoking(t *rapid.T) {
	c := m.pick(t)
	if c.epoch == 0 || m.unsure[c] {
		t.Skip("has nothing")
	}
	_, err := c.send(context.Background(), HeartbeatRequest{Epoch: c.epoch, Owned: append(nonNil(c.owned), c.assigned...)})
	m.outcome(t, c, err)
}

func (m *model) leave(t *rapid.T) {
	c := m.pick(t)
	epoch := LeaveEpoch
	if c.instance != "" && rapid.Bool().Draw(t, "for a while") {
		epoch = StaticLeaveEpoch
	}
	// The member stops regardless of the response.
	if err := c.leave(context.Background(), epoch); err != nil {
		m.outcome(t, c, err)
	}
	m.forget(c)
}

func (m *model) crash(t *rapid.T) { m.dead[m.pick(t)] = true }

// comeBack restarts a static member with a new member id.
func (m *model) comeBack(t *rapid.T) {
	m.next++
	c := &client{c: m.c, group: "g", id: fmt.Sprintf("m%d", m.next), instance: rapid.SampledFrom([]string{"i1", "i2"}).Draw(t, "instance")}
	m.clients = append(m.clients, c)
	_, err := c.join(context.Background(), "t", "u")
	m.outcome(t, c, err)
}

func (m *model) topic(t *rapid.T) {
	name := rapid.SampledFrom([]string{"t", "u"}).Draw(t, "topic")
	switch {
	case m.counts[name] == 0:
		m.counts[name] = 2
	case rapid.IntRange(0, 3).Draw(t, "delete") == 0:
		m.counts[name] = 0
		maps.DeleteFunc(m.offsets, func(k base.TopicPartition, _ int64) bool { return k.Topic == name })
		for _, p := range m.producers {
			maps.DeleteFunc(p.pending, func(k base.TopicPartition, _ modelOffset) bool { return k.Topic == name })
		}
	case m.counts[name] < 8:
		m.counts[name]++
	}
	m.topics.set(name, m.counts[name])
}

func (m *model) advance(t *rapid.T) {
	m.clock.Advance(time.Duration(rapid.IntRange(1, 25).Draw(t, "s")) * time.Second)
}

// failure makes the next append fail. Its records may still be stored.
func (m *model) failure(t *rapid.T) {
	m.log.failNext(rapid.Bool().Draw(t, "landed"))
}

// commit commits as any client, including zombies, with a possibly stale epoch. If p is not nil,
// the commit is in its transaction.
func (m *model) commit(t *rapid.T, p *modelProducer) {
	c := m.pick(t)
	ctx := context.Background()
	m.next++
	topic := rapid.SampledFrom([]string{"t", "u"}).Draw(t, "topic")
	if m.counts[topic] == 0 {
		t.Skip("no such topic")
	}
	k := base.TopicPartition{Topic: topic, Partition: rapid.Int32Range(0, m.counts[topic]-1).Draw(t, "partition")}
	epoch := c.epoch - rapid.Int32Range(0, 1).Draw(t, "behind")
	// Ask the coordinator for the current members. A pending injected failure may occur here.
	current := map[string]int32{}
	owns, ownsFormer := false, false // owns the partition; owns partitions of a deleted topic of the same name
	now, _ := m.topics.Topic(topic)
	d, err := m.c.DescribeGroup(ctx, "g")
	if err == nil {
		for _, member := range d.Members {
			current[member.Member] = member.Epoch
			for _, tp := range slices.Concat(member.Assigned, member.Revoking) {
				if member.Member == c.id && tp.Topic == k.Topic {
					owns = owns || tp.ID == now.ID && slices.Contains(tp.Partitions, k.Partition)
					ownsFormer = ownsFormer || tp.ID != now.ID
				}
			}
			if has := slices.Concat(member.Assigned, member.Revoking); member.Member == c.id {
				unnamed := slices.ContainsFunc(has, func(tp TopicPartitions) bool { return tp.Topic == "" })
				ownsFormer = (ownsFormer || unnamed) && !slices.ContainsFunc(has, func(tp TopicPartitions) bool { return tp.ID == now.ID })
			}
		}
	} else if !errors.Is(err, ErrGroupNotFound) {
		require.ErrorIs(t, err, ErrNotAvailable)
		return
	}
	req := CommitRequest{Group: "g", Member: c.id, Epoch: epoch, InstanceID: c.instance,
		Offsets: []OffsetCommit{{Topic: k.Topic, Partition: k.Partition, Offset: base.Offset(m.next), LeaderEpoch: -1}}}
	done := func() { m.offsets[k], m.committed[k] = int64(m.next), m.clock.Now() }
	if p != nil {
		req.Producer, req.Origin = p.draw(t), kafkaProducer
		done = func() { p.pending[k] = modelOffset{int64(m.next), m.clock.Now()} }
	}
	results, err := m.c.CommitOffsets(ctx, req)
	e, member := current[c.id]
	may := member && e >= 0 && (e == epoch || epoch > 0 && epoch < e && owns) || epoch < 0 && len(current) == 0
	switch {
	case err == nil:
		require.True(t, may, "%s committed with epoch %d, the coordinator has %v", c.id, epoch, current)
		require.Equal(t, ownsFormer, results[0].Err != nil, "%v", results[0].Err)
		if !ownsFormer {
			require.False(t, p.late(req.Producer), "the transaction has ended")
			done()
		}
	case errors.Is(err, ErrNotAvailable):
		// Unknown outcome: either value is valid, but it must not change from now on.
		if m.log.has(base.Offset(m.next)) {
			require.True(t, may)
			done()
		}
	case errors.Is(err, ErrTransactionEnded):
		require.True(t, p.late(req.Producer))
	default:
		require.False(t, member && e == epoch && e > 0, "refused although current: %v", err)
		stale := ErrStaleMemberEpoch
		if p != nil {
			stale = ErrIllegalGeneration
		}
		require.True(t, errors.Is(err, ErrUnknownMember) || errors.Is(err, stale) || errors.Is(err, ErrFencedInstance), "%v", err)
	}
}

// check verifies the invariants after every action.
func (m *model) check(t *rapid.T) {
	ctx := context.Background()
	d, err := m.c.DescribeGroup(ctx, "g")
	if errors.Is(err, ErrNotAvailable) { // a pending injected failure
		d, err = m.c.DescribeGroup(ctx, "g")
	}
	if !errors.Is(err, ErrGroupNotFound) {
		require.NoError(t, err)
	}
	var live string
	m.inside(t, func(t require.TestingT, s *state) {
		s.valid(t)
		live = s.dump()
	})
	require.Equal(t, live, m.replayed(t))

	// The partitions that members believe they own: those assigned and those not yet revoked.
	reads := map[topicPartition]string{}
	for _, c := range m.clients {
		in := slices.ContainsFunc(d.Members, func(o MemberDescription) bool { return o.Member == c.id && o.Epoch > 0 })
		if !in || m.dead[c] {
			continue
		}
		set := partitionSet{}
		for _, list := range [][]TopicPartitions{c.owned, c.assigned} {
			for _, tp := range list {
				set.add(tp.ID, tp.Partitions...)
			}
		}
		set.each(func(tp topicPartition) {
			require.NotContains(t, reads, tp, "read by two")
			reads[tp] = c.id
		})
	}

	got, err := m.c.FetchOffsets(ctx, FetchRequest{Group: "g"})
	require.NoError(t, err)
	have := map[base.TopicPartition]int64{}
	for _, o := range got {
		if o.CommittedAt.IsZero() { // the partition was added after the group's first commit
			require.Zero(t, o.Offset)
			require.NotZero(t, o.Partition)
			continue
		}
		have[base.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = int64(o.Offset)
	}
	m.expire(d, have)
	require.Equal(t, m.offsets, have)
	m.checkPending(t)
}

// expire drops missing offsets from the model if they were allowed to expire: they are old, and no
// member subscribes to the topic, or none did at the last check.
func (m *model) expire(d GroupDescription, have map[base.TopicPartition]int64) {
	reads := map[string]bool{}
	for _, member := range d.Members {
		for _, topic := range member.Topics {
			reads[topic] = true
		}
	}
	maps.DeleteFunc(m.offsets, func(k base.TopicPartition, _ int64) bool {
		since := m.committed[k]
		if len(d.Members) == 0 && m.emptySince.After(since) {
			since = m.emptySince
		}
		_, there := have[k]
		old := m.opts.OffsetsRetention >= 0 && m.clock.Now().Sub(since) >= m.opts.OffsetsRetention
		return !there && old && !m.isPending(k) && !(m.reads[k.Topic] && reads[k.Topic])
	})
	m.reads, m.emptySince = reads, d.EmptySince
}

// settle runs all live clients until nothing changes.
func (m *model) settle(t *rapid.T) {
	m.log.fail = nil
	for c := range m.dead {
		m.forget(c)
	}
	for _, id := range sortedKeys(m.producers) {
		m.endOf(t, id)
	}
	for range 12 {
		m.clock.Advance(10 * time.Second)
		m.check(t) // sessions and offsets expire before any client acts
		for _, c := range slices.Clone(m.clients) {
			m.heartbeat(t, c)
			m.heartbeat(t, c)
		}
		m.check(t)
	}
	if m.opts.OffsetsRetention >= 0 {
		for k := range m.offsets {
			require.True(t, m.reads[k.Topic], "%v is old, and nobody reads it", k)
		}
	}
	d, err := m.c.DescribeGroup(context.Background(), "g")
	if errors.Is(err, ErrGroupNotFound) {
		require.Empty(t, m.clients)
		return
	}
	require.NoError(t, err)
	require.Len(t, d.Members, len(m.clients), "those that are silent are gone")
	if len(m.clients) == 0 {
		require.Equal(t, StateEmpty, d.State)
		return
	}
	require.Equal(t, StateStable, d.State)
	assigned := map[string]int{}
	for _, member := range d.Members {
		i := slices.IndexFunc(m.clients, func(c *client) bool { return c.id == member.Member })
		require.Equal(t, member.Assigned, nonNil(m.clients[i].owned), "the member knows what it has")
		require.Equal(t, member.Target, member.Assigned)
		for _, tp := range member.Assigned {
			assigned[tp.Topic] += len(tp.Partitions)
		}
	}
	for _, c := range m.clients {
		for _, topic := range c.topics {
			require.Equal(t, int(m.counts[topic]), assigned[topic], "all of %s is read", topic)
		}
	}
	m.checkCompacted(t)
}

func nonNil(list []TopicPartitions) []TopicPartitions { return append([]TopicPartitions{}, list...) }
