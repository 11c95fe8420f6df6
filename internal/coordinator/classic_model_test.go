package coordinator

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/testenv"
)

// validClassic checks the invariants of a classic group.
func (g *group) validClassic(t require.TestingT, s *state) (sessions int) {
	c := g.classic
	if c == nil {
		return 0
	}
	require.Empty(t, g.members, "members of both protocols")
	require.Equal(t, c.state == StateEmpty || c.state == StatePreparingRebalance && len(c.members) == 0, len(c.members) == 0)
	static := map[string]string{}
	size := 0
	for id, m := range c.members {
		require.Equal(t, id, m.id)
		require.Nil(t, c.pending[id])
		require.Positive(t, m.seq)
		size += m.bytes()
		if m.instanceID != "" {
			require.NotContains(t, static, m.instanceID, "two of one instance")
			static[m.instanceID] = id
		}
		if m.session.pos != 0 {
			sessions++
			require.Same(t, &m.session, s.alarms.heap[m.session.pos-1])
		} else {
			require.True(t, m.joining != nil || m.syncing != nil, "%s can never expire", id)
		}
		if m.joining != nil {
			require.Equal(t, StatePreparingRebalance, c.state, "%s waits for nothing", id)
		}
		if m.syncing != nil {
			require.Equal(t, StateCompletingRebalance, c.state, "%s waits for nothing", id)
		}
		require.False(t, m.isNew && c.state != StatePreparingRebalance)
		require.False(t, m.former != 0 && c.state != StatePreparingRebalance, "%s still uses a member epoch from before the generation", id)
		if c.state != StatePreparingRebalance {
			require.True(t, slices.ContainsFunc(m.protocols, func(p JoinProtocol) bool { return p.Name == c.protocol }))
		}
	}
	require.Equal(t, static, c.static)
	require.Equal(t, size, c.bytes)
	sessions += len(c.pending)
	if c.timer.pos != 0 {
		sessions++
	}
	if c.state == StateEmpty {
		require.Empty(t, c.protocol+c.leader)
	}
	switch c.state {
	case StatePreparingRebalance:
		require.NotZero(t, c.timer.pos)
	case StateCompletingRebalance:
		require.NotZero(t, c.timer.pos)
		require.Contains(t, c.members, c.leader)
		require.False(t, c.members[c.leader].synced && c.members[c.leader].syncing != nil)
	case StateStable, StateEmpty:
		// The state in use matches the durable state.
		if c.state == StateStable || c.value != nil {
			require.Equal(t, c.value, c.asValue(c.value.stateMs))
		}
	default:
		require.Fail(t, "state", "%v", c.state)
	}
	return sessions
}

// classicActor is the client-side state of a member.
type classicActor struct {
	actorBase
	id         string
	generation int32
	leader     bool
	members    []JoinedMember
	assignment string // for generation, once synced
	synced     bool
	topics     []string
}

// classicModel drives a classic group and checks its invariants.
type classicModel struct {
	actorModel[*classicActor]
	// assigned holds each member's assignment, by generation and then instance or member id. A
	// generation has only one assignment.
	assigned map[int32]map[string]string
	highest  int32 // highest generation that any member synced
}

// TestClassicModel runs random histories of a classic group. It checks that there is one generation
// at a time with one assignment, that stale members cannot commit, that the state matches a replay,
// that every request gets a response, and that the group converges when idle.
func TestClassicModel(t *testing.T) {
	testenv.Sequential(t)
	synctest.Test(t, func(t *testing.T) { rapid.Check(bubble{t}, runClassicModel) })
}

// bubble hides the *testing.T from rapid, because Deadline must not be called in a synctest bubble.
// Rapid then stops after a day of bubble time, about 500 checks. Use -count for more; -rapid.checks
// has no effect.
type bubble struct{ *testing.T }

func runClassicModel(t *rapid.T) {
	m := &classicModel{assigned: map[int32]map[string]string{}}
	m.step, m.refused = m.act, m.outcome
	m.open(t, rapid.SampledFrom([]time.Duration{-1, 3 * time.Second}).Draw(t, "delay"))
	defer m.close(t)
	m.topics.set("t", 4)
	t.Repeat(map[string]func(*rapid.T){
		"new":      m.newcomer,
		"static":   m.restart,
		"step":     func(t *rapid.T) { m.step(t, m.pick(t)) },
		"steps":    func(t *rapid.T) { m.step(t, m.pick(t)) },
		"all":      m.all,
		"rejoin":   func(t *rapid.T) { m.join(t, m.pick(t)) },
		"change":   m.change,
		"commit":   m.commit,
		"leave":    m.leave,
		"crash":    m.crash,
		"advance":  m.advance,
		"failure":  m.failure,
		"takeover": m.takeover,
		"":         m.check,
	})
	m.rest(t)
}

func (m *classicModel) newcomer(t *rapid.T) {
	if len(m.actors) >= 8 {
		t.Skip("enough")
	}
	m.next++
	a := &classicActor{actorBase: actorBase{name: fmt.Sprintf("m%d", m.next)}, topics: []string{"t"}}
	m.actors = append(m.actors, a)
	m.join(t, a)
}

// restart starts a static member, which may replace another.
func (m *classicModel) restart(t *rapid.T) {
	m.next++
	instance := rapid.SampledFrom([]string{"i1", "i2"}).Draw(t, "instance")
	a := &classicActor{actorBase: actorBase{name: fmt.Sprintf("m%d", m.next), instance: instance}, topics: []string{"t"}}
	m.actors = append(m.actors, a)
	m.join(t, a)
}

func (m *classicModel) change(t *rapid.T) {
	a := m.pick(t)
	a.topics = append([]string{"u"}, a.topics...)
	if len(a.topics) > 3 {
		a.topics = []string{"t"}
	}
	m.join(t, a)
}

// outcome handles an error as a client does. m.mu must be held.
func (m *classicModel) outcome(t require.TestingT, a *classicActor, err error) {
	var rejected *MemberError
	switch {
	case errors.Is(err, ErrMemberIDRequired):
		require.ErrorAs(t, err, &rejected)
		a.id = rejected.Member
	case errors.Is(err, ErrRebalanceInProgress), errors.Is(err, ErrIllegalGeneration), errors.Is(err, ErrNotAvailable),
		errors.Is(err, ErrNotCoordinator), errors.Is(err, ErrClosed):
		a.generation = 0
	case errors.Is(err, ErrUnknownMember), errors.Is(err, ErrGroupMaxSize):
		a.id, a.generation = "", 0
	case errors.Is(err, ErrFencedInstance):
		m.removeLocked(a)
	default:
		t.Errorf("unexpected: %v", err)
		t.FailNow()
	}
	a.synced, a.members = false, nil
}

func (m *classicModel) join(t *rapid.T, a *classicActor) {
	req := JoinRequest{Group: "g", Member: a.id, InstanceID: a.instance, ClientID: a.name, SessionTimeout: 10 * time.Second,
		RebalanceTimeout: 20 * time.Second, ProtocolType: "consumer", RequireMemberID: rapid.Bool().Draw(t, "v4"),
		CanSkipAssignment: true, Protocols: []JoinProtocol{{"range", subscription(a.topics...)}}}
	if a.busy {
		t.Skip("waits")
	}
	a.synced, a.members, a.leader = false, nil, false
	m.async(t, a, func() error {
		resp, err := m.c.JoinGroup(context.Background(), req)
		if err != nil {
			return err
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		a.id, a.generation, a.leader, a.members = resp.Member, resp.Generation, resp.Leader == resp.Member, resp.Members
		if resp.SkipAssignment {
			a.leader = false
		}
		return nil
	})
}

func (m *classicModel) sync(t *rapid.T, a *classicActor) {
	req := SyncRequest{Group: "g", Member: a.id, InstanceID: a.instance, Generation: a.generation, ProtocolType: "consumer", Protocol: "range"}
	if a.leader {
		m.next++
		for i, other := range a.members {
			req.Assignments = append(req.Assignments, MemberAssignment{other.Member, fmt.Appendf(nil, "%d: %d of %d", m.next, i, len(a.members))})
		}
	}
	m.async(t, a, func() error {
		resp, err := m.c.SyncGroup(context.Background(), req)
		if err != nil {
			return err
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		a.assignment, a.synced = string(resp.Assignment), true
		if m.assigned[req.Generation] == nil {
			m.assigned[req.Generation] = map[string]string{}
		}
		who := a.instance // a static member's successors inherit its assignment
		if who == "" {
			who = a.id
		}
		if before, ok := m.assigned[req.Generation][who]; ok && before != a.assignment {
			t.Fatalf("generation %d gave %s %q and %q", req.Generation, who, before, a.assignment)
		}
		m.assigned[req.Generation][who] = a.assignment
		m.highest = max(m.highest, req.Generation)
		return nil
	})
}

// act performs a client's next step.
func (m *classicModel) act(t *rapid.T, a *classicActor) {
	switch {
	case a.busy:
	case a.generation == 0:
		m.join(t, a)
	case !a.synced:
		m.sync(t, a)
	default:
		m.async(t, a, func() error {
			return m.c.ClassicHeartbeat(context.Background(), ClassicHeartbeatRequest{"g", a.id, a.instance, a.generation})
		})
	}
}

func (m *classicModel) leave(t *rapid.T) {
	a := m.pick(t)
	results, err := m.c.LeaveGroup(context.Background(), LeaveRequest{"g", []LeavingMember{{a.id, a.instance}}})
	if err != nil {
		require.ErrorIs(t, err, ErrNotAvailable)
	} else if err := results[0].Err; err != nil {
		require.True(t, errors.Is(err, ErrUnknownMember) || errors.Is(err, ErrFencedInstance))
	}
	m.remove(a)
	synctest.Wait()
}

// commit commits with a possibly stale generation and checks the fencing.
func (m *classicModel) commit(t *rapid.T) {
	a := m.pick(t)
	m.next++
	k := base.TopicPartition{Topic: "t", Partition: rapid.Int32Range(0, 3).Draw(t, "partition")}
	generation := a.generation - rapid.Int32Range(0, 1).Draw(t, "behind")
	var in State
	var current int32
	var member bool
	if !m.tryInside(t, func(t require.TestingT, s *state) {
		if g := s.groups["g"]; g != nil && g.classic != nil {
			c := g.classic
			in, current = c.state, c.generation
			mm := c.members[a.id]
			member = mm != nil && !mm.isNew && (a.instance == "" || c.static[a.instance] == a.id)
		}
	}) {
		return
	}
	may := member && current == generation && in != StateCompletingRebalance
	if (a.id == "" && generation == 0 || generation < 0) && (in == StateEmpty || in == "") {
		may = true // not by a member
	}
	_, err := m.c.CommitOffsets(context.Background(), CommitRequest{Group: "g", Member: a.id, Epoch: generation, InstanceID: a.instance,
		Offsets: []OffsetCommit{{Topic: k.Topic, Partition: k.Partition, Offset: base.Offset(m.next), LeaderEpoch: -1}}})
	switch {
	case err == nil:
		require.True(t, may, "%s committed with generation %d of %d, %v", a.id, generation, current, in)
		m.offsets[k] = int64(m.next)
	case errors.Is(err, ErrNotAvailable):
		if m.landed(t, k, int64(m.next)) {
			require.True(t, may)
			m.offsets[k] = int64(m.next)
		}
	default:
		require.False(t, may, "refused although current: %v", err)
	}
	synctest.Wait()
}

// check verifies the invariants after every action.
func (m *classicModel) check(t *rapid.T) {
	m.checkState(t)

	// A synced member of the current generation has the assignment in the log, and no other member
	// has the same one.
	m.mu.Lock()
	defer m.mu.Unlock()
	m.inside(t, func(t require.TestingT, s *state) {
		g := s.groups["g"]
		if g == nil || g.classic == nil || g.classic.state != StateStable {
			return
		}
		c := g.classic
		require.GreaterOrEqual(t, c.generation, m.highest, "a generation that somebody synced was forgotten")
		have := map[string]string{}
		for _, a := range m.actors {
			if mm := c.members[a.id]; mm != nil && a.synced && a.generation == c.generation {
				require.Equal(t, string(mm.assignment), a.assignment)
				if a.assignment != "" {
					require.NotContains(t, have, a.assignment, "two have the same")
					have[a.assignment] = a.name
				}
			}
		}
	})
	m.checkOffsets(t)
}

func (m *classicModel) rest(t *rapid.T) {
	d := m.settle(t, m.check)
	var given [][]byte
	for _, a := range m.actors {
		i := slices.IndexFunc(d.Members, func(o MemberDescription) bool { return o.Member == a.id })
		require.GreaterOrEqual(t, i, 0)
		require.True(t, a.synced && !a.busy)
		require.Equal(t, d.Epoch, a.generation)
		require.Equal(t, a.assignment, string(d.Members[i].Assignment))
		require.NotEmpty(t, d.Members[i].Assignment)
		given = append(given, d.Members[i].Assignment)
	}
	slices.SortFunc(given, bytes.Compare)
	require.Len(t, slices.CompactFunc(given, bytes.Equal), len(m.actors), "each has its own")
}
