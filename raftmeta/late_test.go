package raftmeta

import (
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// memberChange is a proposed Raft membership change.
type memberChange struct {
	kind    StepKind
	replica Replica
	version int // membership version that the change was planned on
}

// lateGroup simulates a Raft group that accepts and rejects membership changes as dragonboat does.
// Changes may arrive late, after their proposer has given up.
type lateGroup struct {
	members Membership
	node    map[ReplicaID]NodeID
	removed map[ReplicaID]bool
	version int
	late    []memberChange
}

func newLateGroup(s *Shard) *lateGroup {
	g := &lateGroup{node: make(map[ReplicaID]NodeID), removed: make(map[ReplicaID]bool)}
	for i, node := range s.Initial {
		g.members.Voters = append(g.members.Voters, ReplicaID(i+1))
		g.node[ReplicaID(i+1)] = node
	}
	return g
}

func (g *lateGroup) apply(c memberChange) {
	id := c.replica.ID
	others := func(r ReplicaID) bool { return r != id && g.node[r] == c.replica.Node }
	all := slices.Concat(g.members.Voters, g.members.Observers)
	without := func(of []ReplicaID) []ReplicaID {
		return slices.DeleteFunc(slices.Clone(of), func(r ReplicaID) bool { return r == id })
	}
	if c.version != g.version {
		return
	}
	switch c.kind {
	case StepAddObserver:
		if g.removed[id] || g.members.Has(id) || slices.ContainsFunc(all, others) {
			return
		}
		g.members.Observers = append(slices.Clone(g.members.Observers), id)
	case StepPromote:
		if g.removed[id] || slices.Contains(g.members.Voters, id) || slices.ContainsFunc(all, others) {
			return
		}
		g.members.Observers = without(g.members.Observers)
		g.members.Voters = append(slices.Clone(g.members.Voters), id)
	case StepRemove:
		if slices.Equal(g.members.Voters, []ReplicaID{id}) {
			return
		}
		g.members.Observers, g.members.Voters = without(g.members.Observers), without(g.members.Voters)
		g.removed[id] = true
	}
	g.node[id] = c.replica.Node
	g.version++
}

// step executes the next step as planned by a leader with img, which may be stale. If late is set,
// the membership change is delayed and may never arrive. step reports whether there was anything to
// do.
func (g *lateGroup) step(c *cluster, img *Image, id ShardID, late bool) bool {
	s := img.Shard(id)
	if !slices.Contains(g.members.Voters, g.members.Leader) {
		g.members.Leader = g.members.Voters[0]
	}
	step := NextStep(s, g.members)
	switch step.Kind {
	case StepNone:
		return false
	case StepPropose:
		c.apply(step.Command) // it may be stale
	case StepTransfer:
		g.members.Leader = step.Replica.ID
	default:
		if r, ok := c.img().Shard(id).On(step.Replica.Node); step.Kind == StepPromote && (!ok || r.ID != step.Replica.ID) {
			return true // its node does not run the replica, so it cannot catch up
		}
		change := memberChange{step.Kind, step.Replica, g.version}
		if late {
			g.late = append(g.late, change)
		} else {
			g.apply(change)
		}
	}
	return true
}

// survives reports whether the group keeps its quorum without the node, whichever delayed changes
// arrive.
func (g *lateGroup) survives(s *Shard, node NodeID) bool {
	if len(g.late) > 0 {
		return false
	}
	up := 0
	for _, v := range g.members.Voters {
		if r, _ := s.On(g.node[v]); r.ID == v && r.Node != node {
			up++
		}
	}
	return up > len(g.members.Voters)/2
}

// TestLateChanges moves a shard repeatedly while its leaders have stale images and membership
// changes are delayed. The last move must complete afterwards.
func TestLateChanges(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		c := newCluster(t, 4)
		id := c.create("t", 1, rapid.IntRange(1, 3).Draw(t, "factor"), map[string]string{ConfigDedicatedShards: "1"}).Partitions[0].Shard
		g := newLateGroup(c.img().Shard(id))
		images := []*Image{c.img()}
		life := byte(1)
		for range rapid.IntRange(1, 60).Draw(t, "events") {
			switch rapid.SampledFrom([]string{"step", "step", "step", "step", "leader", "late", "factor", "move", "cancel", "wipe"}).Draw(t, "event") {
			case "step":
				old := max(0, len(images)-rapid.SampledFrom([]int{1, 1, 1, 2, 3, 10}).Draw(t, "old"))
				g.step(c, images[old], id, rapid.IntRange(0, 3).Draw(t, "lost") == 0)
			case "leader":
				g.members.Leader = rapid.SampledFrom(g.members.Voters).Draw(t, "leader")
			case "late":
				if len(g.late) > 0 {
					i := rapid.IntRange(0, len(g.late)-1).Draw(t, "which")
					change := g.late[i]
					g.late = slices.Delete(g.late, i, i+1)
					g.apply(change)
				}
			case "factor":
				m, err := PlanReplicationFactor(c.img(), id, rapid.IntRange(1, 4).Draw(t, "to"))
				if err != nil {
					t.Fatal(err)
				}
				if m != nil {
					c.must(m)
				}
			case "move":
				nodes := rapid.Permutation([]NodeID{1, 2, 3, 4}).Draw(t, "nodes")
				c.must(c.img().Shard(id).to(nodes[:rapid.IntRange(1, 4).Draw(t, "count")]))
			case "cancel":
				if m, err := cancel(c.img(), c.img().Shard(id)); err == nil {
					c.must(m)
				}
			case "wipe":
				node := NodeID(rapid.IntRange(1, 4).Draw(t, "node"))
				if !g.survives(c.img().Shard(id), node) {
					continue
				}
				life++
				c.must(&FenceBroker{BrokerEpoch{node, c.img().Broker(node).Epoch}})
				r := c.must(register(node, "", life, life))
				c.must(&UnfenceBroker{BrokerEpoch{node, r.Epoch}})
			}
			if last := images[len(images)-1]; last != c.img() {
				images = append(images, c.img())
			}
		}
		for steps := 0; c.img().Shard(id).Moving(); steps++ {
			if !g.step(c, c.img(), id, false) || steps > 500 {
				t.Fatalf("the move does not end: %+v, group %+v on %v", c.img().Shard(id), g.members, g.node)
			}
		}
	})
}
