package coordinator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"
	"pgregory.net/rapid"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/test/testenv"
)

// mixedActor is the client-side state of a consumer of either protocol.
type mixedActor struct {
	actorBase
	// kip848 is the client of a KIP-848 consumer, and unsure is set if its last response was lost.
	// The remaining fields are for classic consumers.
	kip848 *client
	unsure bool

	id         string
	generation int32
	reads      map[int32]bool // partitions of t
	leader     bool
	members    []JoinedMember
	synced     bool
	again      bool // revoked partitions and must rejoin to acknowledge
}

// has returns the partitions that the actor believes it owns.
func (a *mixedActor) has() map[int32]bool {
	if a.kip848 == nil {
		return a.reads
	}
	out := map[int32]bool{}
	for _, list := range [][]TopicPartitions{a.kip848.owned, a.kip848.assigned} {
		for _, tp := range list {
			for _, p := range tp.Partitions {
				out[p] = true
			}
		}
	}
	return out
}

func (a *mixedActor) member() (id string, epoch int32) {
	if a.kip848 != nil {
		return a.kip848.id, a.kip848.epoch
	}
	return a.id, a.generation
}

// mixedModel drives a group with members of both protocols.
type mixedModel struct {
	actorModel[*mixedActor]
	// eager makes classic members revoke all partitions before they join. Otherwise they keep them
	// (COOPERATIVE).
	eager bool
}

const mixedPartitions = 6

// TestMixedModel runs random histories of a group with members of both protocols. It checks that no
// partition has two consumers, that only members commit and no commit is lost, and that the state
// matches a replay. When idle, all partitions must be assigned and the group must use the protocol
// of the remaining members.
func TestMixedModel(t *testing.T) {
	testenv.Sequential(t)
	synctest.Test(t, func(t *testing.T) { rapid.Check(bubble{t}, runMixedModel) })
}

func runMixedModel(t *rapid.T) {
	m := &mixedModel{eager: rapid.Bool().Draw(t, "eager")}
	m.step, m.refused = m.act, m.outcome
	m.open(t, -1)
	defer m.close(t)
	m.topics.set("t", mixedPartitions)
	t.Repeat(map[string]func(*rapid.T){
		"classic":  func(t *rapid.T) { m.start(t, false) },
		"kip848":   func(t *rapid.T) { m.start(t, true) },
		"step":     func(t *rapid.T) { m.step(t, m.pick(t)) },
		"all":      m.all,
		"alls":     m.all,
		"rejoin":   m.rejoin,
		"commit":   m.commit,
		"leave":    m.leave,
		"evict":    m.evict,
		"crash":    m.crash,
		"advance":  m.advance,
		"failure":  m.failure,
		"takeover": m.takeover,
		"":         m.check,
	})
	m.rest(t)
}

// start starts a consumer. A static consumer may replace another.
func (m *mixedModel) start(t *rapid.T, kip848 bool) {
	if len(m.actors) >= 8 {
		t.Skip("enough")
	}
	m.next++
	a := &mixedActor{actorBase: actorBase{name: fmt.Sprintf("m%d", m.next)}, reads: map[int32]bool{}}
	if rapid.IntRange(0, 3).Draw(t, "static") == 0 {
		a.instance = rapid.SampledFrom([]string{"i1", "i2"}).Draw(t, "instance")
	}
	if kip848 {
		a.kip848 = &client{c: m.c, group: "g", id: a.name, instance: a.instance, topics: []string{"t"}}
	}
	m.actors = append(m.actors, a)
	m.step(t, a)
}

// act performs a client's next step.
func (m *mixedModel) act(t *rapid.T, a *mixedActor) {
	switch {
	case a.kip848 != nil:
		m.beat(t, a)
	case a.busy:
	case a.generation == 0 || a.again:
		m.join(t, a)
	case !a.synced:
		m.sync(t, a)
	default:
		m.async(t, a, func() error {
			return m.c.ClassicHeartbeat(context.Background(), ClassicHeartbeatRequest{"g", a.id, a.instance, a.generation})
		})
	}
}

func (m *mixedModel) rejoin(t *rapid.T) {
	if a := m.pick(t); a.kip848 == nil && !a.busy {
		m.join(t, a)
	}
}

// beat sends the heartbeat of a KIP-848 consumer.
func (m *mixedModel) beat(t *rapid.T, a *mixedActor) {
	ctx, c := context.Background(), a.kip848
	var err error
	switch {
	case c.epoch == 0:
		_, err = c.join(ctx, "t")
	case a.unsure:
		c.owned, c.needsAck = c.assigned, false
		_, err = c.send(ctx, HeartbeatRequest{Epoch: c.epoch, Topics: c.topics, RebalanceTimeout: minute, Owned: nonNil(c.owned)})
	default:
		_, err = c.beat(ctx)
	}
	a.unsure = errors.Is(err, ErrNotAvailable)
	switch {
	case err == nil, a.unsure:
	case errors.Is(err, ErrUnknownMember), errors.Is(err, ErrFencedMemberEpoch), errors.Is(err, ErrFencedInstance),
		errors.Is(err, ErrUnreleasedInstance), errors.Is(err, ErrGroupMaxSize):
		m.remove(a)
	default:
		t.Fatalf("unexpected: %v", err)
	}
	synctest.Wait()
}

// outcome handles an error as a classic client does. m.mu must be held.
func (m *mixedModel) outcome(t require.TestingT, a *mixedActor, err error) {
	var rejected *MemberError
	a.synced, a.members, a.leader = false, nil, false
	switch {
	case errors.Is(err, ErrMemberIDRequired):
		require.ErrorAs(t, err, &rejected)
		a.id = rejected.Member
	case errors.Is(err, ErrRebalanceInProgress), errors.Is(err, ErrNotAvailable), errors.Is(err, ErrNotCoordinator), errors.Is(err, ErrClosed):
		a.generation = 0
	case errors.Is(err, ErrIllegalGeneration):
		a.generation = 0
		clear(a.reads) // the partitions are lost
	case errors.Is(err, ErrUnknownMember), errors.Is(err, ErrGroupMaxSize):
		a.id, a.generation = "", 0
		clear(a.reads)
	case errors.Is(err, ErrFencedInstance):
		m.removeLocked(a)
	default:
		t.Errorf("unexpected: %v", err)
		t.FailNow()
	}
}

func (m *mixedModel) join(t *rapid.T, a *mixedActor) {
	if m.eager {
		clear(a.reads)
	}
	a.synced, a.members, a.leader, a.again = false, nil, false, false
	req := JoinRequest{Group: "g", Member: a.id, InstanceID: a.instance, ClientID: a.name, SessionTimeout: 10 * time.Second,
		RebalanceTimeout: 20 * time.Second, ProtocolType: "consumer", RequireMemberID: rapid.Bool().Draw(t, "v4"),
		Protocols: []JoinProtocol{{"range", owning([]TopicPartitions{{Topic: "t", Partitions: slices.Sorted(maps.Keys(a.reads))}}, "t")}}}
	m.async(t, a, func() error {
		resp, err := m.c.JoinGroup(context.Background(), req)
		if err != nil {
			return err
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		a.id, a.generation, a.leader, a.members = resp.Member, resp.Generation, resp.Leader == resp.Member, resp.Members
		return nil
	})
}

func (m *mixedModel) sync(t *rapid.T, a *mixedActor) {
	req := SyncRequest{Group: "g", Member: a.id, InstanceID: a.instance, Generation: a.generation, ProtocolType: "consumer", Protocol: "range"}
	if a.leader {
		req.Assignments = lead(a.members)
	}
	m.async(t, a, func() error {
		resp, err := m.c.SyncGroup(context.Background(), req)
		if err != nil {
			return err
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		if a.gone {
			return nil
		}
		before := a.reads
		a.reads, a.synced = map[int32]bool{}, true
		for _, tp := range assignedPartitions(resp.Assignment, func(string) (id TopicID) { return }) {
			for _, p := range tp.Partitions {
				a.reads[p] = true
			}
		}
		for p := range before {
			a.again = a.again || !a.reads[p]
		}
		return nil
	})
}

// lead assigns like a cooperative leader: a partition that must move stays unassigned until its
// owner has revoked it.
func lead(members []JoinedMember) []MemberAssignment {
	owner := map[int32]string{}
	for _, m := range members {
		var sub kmsg.ConsumerMemberMetadata
		if err := sub.ReadFrom(m.Metadata); err != nil {
			continue
		}
		for _, o := range sub.OwnedPartitions {
			for _, p := range o.Partitions {
				owner[p] = m.Member
			}
		}
	}
	given := make([][]int32, len(members))
	for p := range int32(mixedPartitions) {
		i := int(p) % len(members)
		if o := owner[p]; o == "" || o == members[i].Member {
			given[i] = append(given[i], p)
		}
	}
	out := make([]MemberAssignment, len(members))
	for i, m := range members {
		out[i] = MemberAssignment{m.Member, assignment([]TopicPartitions{{Topic: "t", Partitions: given[i]}})}
	}
	return out
}

func (m *mixedModel) leave(t *rapid.T) {
	a := m.pick(t)
	var err error
	if a.kip848 != nil {
		err = a.kip848.leave(context.Background(), LeaveEpoch)
	} else {
		_, err = m.c.LeaveGroup(context.Background(), LeaveRequest{"g", []LeavingMember{{a.id, a.instance}}})
	}
	if err != nil {
		require.True(t, errors.Is(err, ErrNotAvailable) || errors.Is(err, ErrUnknownMember) || errors.Is(err, ErrFencedInstance), "%v", err)
	}
	m.remove(a)
	synctest.Wait()
}

// evict removes a live member, as an administrator does. The member finds out with its next
// request.
func (m *mixedModel) evict(t *rapid.T) {
	a := m.pick(t)
	m.mu.Lock()
	id, _ := a.member()
	m.mu.Unlock()
	if a.instance != "" && rapid.Bool().Draw(t, "by instance") {
		id = ""
	}
	results, err := m.c.LeaveGroup(context.Background(), LeaveRequest{"g", []LeavingMember{{id, a.instance}}})
	if err == nil {
		err = results[0].Err
	}
	if err != nil {
		require.True(t, errors.Is(err, ErrNotAvailable) || errors.Is(err, ErrUnknownMember) || errors.Is(err, ErrFencedInstance), "%v", err)
	}
	synctest.Wait()
}

// commit commits with a possibly stale epoch.
func (m *mixedModel) commit(t *rapid.T) {
	a := m.pick(t)
	m.next++
	id, epoch := a.member()
	epoch -= rapid.Int32Range(0, 1).Draw(t, "behind")
	k := base.TopicPartition{Topic: "t", Partition: rapid.Int32Range(0, mixedPartitions-1).Draw(t, "partition")}
	var current int32
	var member, empty, owns bool
	if !m.tryInside(t, func(_ require.TestingT, s *state) {
		g := s.groups["g"]
		empty = g == nil || !g.occupied()
		if g == nil {
			return
		}
		if mm := g.members[id]; mm != nil {
			current, member = mm.current.epoch, true
			topic, _ := m.topics.Topic("t")
			owns = g.owners[topicPartition{topic.ID, k.Partition}] == id
		} else if g.classic != nil && g.classic.members[id] != nil {
			current, member = g.classic.generation, true
			if cm := g.classic.members[id]; cm.former != 0 && g.classic.state == StatePreparingRebalance && epoch == cm.former {
				current = cm.former
			}
		}
	}) {
		return
	}
	_, err := m.c.CommitOffsets(context.Background(), CommitRequest{Group: "g", Member: id, Epoch: epoch, InstanceID: a.instance,
		Offsets: []OffsetCommit{{Topic: k.Topic, Partition: k.Partition, Offset: base.Offset(m.next), LeaderEpoch: -1}}})
	may := member && (current == epoch || owns && 0 < epoch && epoch < current) || (id == "" && epoch == 0 || epoch < 0) && empty
	switch {
	case err == nil:
		require.True(t, may, "%q committed with epoch %d of %d", id, epoch, current)
		m.offsets[k] = int64(m.next)
	case errors.Is(err, ErrNotAvailable):
		if m.landed(t, k, int64(m.next)) {
			m.offsets[k] = int64(m.next)
		}
	}
	synctest.Wait()
}

// check verifies the invariants after every action.
func (m *mixedModel) check(t *rapid.T) {
	m.checkState(t)
	in := map[string]bool{} // current members
	m.inside(t, func(_ require.TestingT, s *state) {
		if g := s.groups["g"]; g != nil {
			for id := range g.members {
				in[id] = true
			}
			if g.classic != nil {
				for id := range g.classic.members {
					in[id] = true
				}
			}
		}
	})

	reads := map[int32]string{}
	func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		for _, a := range m.actors {
			if id, _ := a.member(); !in[id] {
				continue // its session has expired, but it does not know yet
			}
			for p := range a.has() {
				require.NotContains(t, reads, p, "%s reads it too", a.name)
				reads[p] = a.name
			}
		}
	}()

	m.checkOffsets(t)
}

func (m *mixedModel) rest(t *rapid.T) {
	d := m.settle(t, m.check)
	if len(m.actors) == 0 {
		return
	}
	want := ProtocolClassic
	reads := 0
	for _, a := range m.actors {
		if a.kip848 != nil {
			want = ProtocolConsumer
		}
		reads += len(a.has())
	}
	require.Equal(t, want, d.Protocol)
	require.Equal(t, mixedPartitions, reads, "all are read")
}
