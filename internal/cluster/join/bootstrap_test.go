package join

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/identity"
	"github.com/leatlog/leat/internal/test/testenv"
)

var errNotStarted = errors.New("connection refused")

// seedList returns the nodes 1 to n, as members and as seeds.
func seedList(n int, host string) (members []identity.Member, seeds map[uint64]string) {
	seeds = make(map[uint64]string)
	for id := 1; id <= n; id++ {
		m := identity.Member{Node: base.NodeID(id), RaftAddr: fmt.Sprintf("%s%d:7001", host, id)}
		members, seeds[uint64(id)] = append(members, m), m.RaftAddr
	}
	return members, seeds
}

type directoryKind string

const (
	dirIntact  directoryKind = "intact"
	dirStale   directoryKind = "stale"  // a copy from just after the first election
	dirUnused  directoryKind = "unused" // of a founder that went down before the first election
	dirEmpty   directoryKind = "empty"
	dirForeign directoryKind = "foreign"
)

// peerState is a peer as seen by a node with an empty directory.
type peerState struct {
	dir   directoryKind
	phase string // "down", "starting" or "ready"
}

// hello returns the peer's response. The cluster's id is "ours", and other processes formed it.
func (p peerState) hello(m identity.Member, founders []identity.Member, seeds map[uint64]string) helloResult {
	g := helloResult{Member: m, reply: helloReply{Node: m.Node, ClusterID: "ours", Founders: founders, Used: p.dir != dirUnused}}
	switch {
	case p.phase == "down":
		return helloResult{Member: m, err: errNotStarted}
	case p.dir == dirEmpty:
		g.reply = helloReply{Node: m.Node, Proposal: "new", Seeds: seeds}
	case p.dir == dirForeign:
		g.reply.ClusterID = "theirs"
	}
	if p.phase == "ready" {
		g.reply.Known, g.reply.Nodes = true, len(founders)
	}
	return g
}

// This test enumerates the peer states that a node with an empty directory can find. The decision
// keeps no state between attempts, so the sets of started peers cover every start order.
func TestBootstrapWithEmptyDirectory(t *testing.T) {
	testenv.Sequential(t)
	t.Parallel()
	states := []peerState{{dirIntact, "down"}, {dirEmpty, "down"}, {dirEmpty, "starting"}, {dirUnused, "starting"}}
	for _, dir := range []directoryKind{dirIntact, dirStale, dirForeign} {
		states = append(states, peerState{dir, "starting"}, peerState{dir, "ready"})
	}
	for _, n := range []int{3, 5} {
		founders, seeds := seedList(n, "node")
		outcomes := make(map[bootstrapAction]int)
		for _, self := range founders {
			var walk func(found []peerState, peers []helloResult, next []identity.Member)
			walk = func(found []peerState, peers []helloResult, next []identity.Member) {
				if len(next) > 0 {
					for _, s := range states {
						walk(append(found, s), append(peers, s.hello(next[0], founders, seeds)), next[1:])
					}
					return
				}
				for _, join := range []bool{false, true} {
					b := bootstrapPlanner{self: self, seeds: seeds, proposal: "new", incarnation: []byte("now"), join: join}
					plan, err := b.decide(peers)
					if err == nil {
						err = checkEmptyDirectoryPlan(plan, found, join)
					}
					if err != nil {
						t.Fatalf("node %d of %d, join=%v, peers %v: %v", self.Node, n, join, found, err)
					}
					outcomes[plan.action]++
				}
			}
			walk(nil, nil, slices.DeleteFunc(slices.Clone(founders), func(m identity.Member) bool { return m == self }))
		}
		require.Len(t, outcomes, 3, "wait, found and join all occur: %v", outcomes)
	}
}

func checkEmptyDirectoryPlan(plan bootstrapPlan, peers []peerState, join bool) error {
	var existed, blank = false, true
	ready := 0
	for _, p := range peers {
		existed = existed || p.dir == dirIntact || p.dir == dirStale
		blank = blank && p.phase != "down" && (p.dir == dirEmpty || p.dir == dirUnused)
		if p == (peerState{dirIntact, "ready"}) {
			ready++
		}
	}
	switch found := plan.action == bootstrapFound; {
	case found && (existed || join || plan.clusterID == "theirs"):
		return errors.New("the empty directory gets a vote")
	case !found && blank && !join:
		return fmt.Errorf("no cluster is formed although none has been used: %+v", plan)
	case 2*ready > len(peers)+1 && (plan.action != bootstrapJoin || plan.clusterID != "ours" || len(plan.members) < ready):
		return fmt.Errorf("the node does not join the intact majority: %+v", plan)
	case plan.action == bootstrapWait && plan.waitFor == "":
		return errors.New("the node does not say what it waits for")
	}
	return nil
}

// simulatedSeed is a seed of a cluster that is being formed.
type simulatedSeed struct {
	bootstrapPlanner
	up      bool
	plan    *bootstrapPlan // the persisted plan, or nil
	used    bool           // its log has an entry from a leader
	elected bool           // a directory of this seed has taken part in an election as a founder
}

// Clusters are formed while seeds start, stop and lose a disk at pseudorandom points.
func TestBootstrapUnderRestarts(t *testing.T) {
	t.Parallel()
	for seed := range uint64(2000) {
		random := rand.New(rand.NewPCG(seed, 3))
		members, seeds := seedList([]int{3, 5, 7}[seed%3], "node")
		voters := min(len(members), metadataVoters)
		nodes := make([]simulatedSeed, len(members))
		lives := 0
		restart := func(i int) {
			lives++
			life := fmt.Sprint("life", lives)
			nodes[i].up = true
			nodes[i].bootstrapPlanner = bootstrapPlanner{self: members[i], seeds: seeds, proposal: life, incarnation: []byte(life)}
		}
		quorum := func() (up []*simulatedSeed) {
			for i := range voters {
				if n := &nodes[i]; n.up && n.plan != nil && n.plan.action == bootstrapFound {
					up = append(up, n)
				}
			}
			if 2*len(up) <= voters {
				return nil
			}
			return up
		}
		elect := func() {
			for _, n := range quorum() {
				n.used, n.elected = true, true
			}
		}
		step := func(n *simulatedSeed) {
			if !n.up || n.plan != nil {
				return
			}
			var peers []helloResult
			for i := range nodes {
				p := &nodes[i]
				g := helloResult{Member: members[i], reply: helloReply{Node: members[i].Node, Seeds: seeds, Proposal: p.proposal, Incarnation: p.incarnation}}
				if !p.up {
					g.err = errNotStarted
				} else if p.plan != nil {
					g.reply.ClusterID, g.reply.Founders, g.reply.Incarnations, g.reply.Used = p.plan.clusterID, p.plan.founders, p.plan.incarnations, p.used
				}
				if p != n {
					peers = append(peers, g)
				}
			}
			plan, err := n.decide(peers)
			require.NoError(t, err, "seed %d", seed)
			n.join = n.join || plan.action == bootstrapJoin
			if plan.action == bootstrapFound || plan.action == bootstrapJoin && quorum() != nil {
				require.False(t, n.elected && plan.action == bootstrapFound, "seed %d: node %d votes again with an empty directory", seed, n.self.Node)
				n.plan = &plan
			}
		}

		wipe := random.IntN(2 * len(nodes)) // half of the runs lose no disk
		for range 40 {
			switch i := random.IntN(len(nodes)); random.IntN(10) {
			case 0:
				nodes[i].up = false
			case 1, 2, 3:
				restart(i)
			case 4:
				elect()
			case 5:
				if i == wipe && !slices.ContainsFunc(nodes[:voters], func(n simulatedSeed) bool { return n.plan == nil || n.plan.action != bootstrapFound }) {
					nodes[i] = simulatedSeed{elected: nodes[i].elected}
					wipe = -1
				}
			default:
				step(&nodes[i])
			}
		}
		for i := range nodes {
			if !nodes[i].up {
				restart(i)
			}
		}
		for range 3 {
			for i := range nodes {
				step(&nodes[i])
				elect()
			}
		}
		for _, n := range nodes {
			require.NotNil(t, n.plan, "seed %d: node %d never enters", seed, n.self.Node)
			require.Equal(t, nodes[0].plan.clusterID, n.plan.clusterID, "seed %d", seed)
		}
	}
}

func TestBootstrapKeepsToConfiguredCluster(t *testing.T) {
	t.Parallel()
	founders, seeds := seedList(3, "node")
	peers := []helloResult{peerState{dirForeign, "ready"}.hello(founders[1], founders, seeds), peerState{dirIntact, "ready"}.hello(founders[2], founders, seeds)}
	b := bootstrapPlanner{self: founders[0], seeds: seeds, incarnation: []byte("now")}
	plan, err := b.decide(peers)
	require.NoError(t, err)
	require.Contains(t, plan.waitFor, `node 2 at node2:7001 belongs to cluster "theirs"`)

	b.clusterID = "ours"
	plan, err = b.decide(peers)
	require.NoError(t, err)
	require.Equal(t, founders[2:], plan.members)
}

// A new node gets every mix of this cluster's and another cluster's addresses as its seeds.
func TestCheckSeeds(t *testing.T) {
	t.Parallel()
	for _, n := range []int{2, 3, 5} {
		ours, _ := seedList(n, "node")
		theirs, _ := seedList(n, "other")
		members := make(map[base.NodeID]string)
		for _, m := range ours {
			members[m.Node] = m.RaftAddr
		}
		for mix := range 1 << n {
			seeds, right := make(map[uint64]string), 0
			for i := range n {
				m := theirs[i]
				if mix>>i&1 == 1 {
					m = ours[i]
					right++
				}
				seeds[uint64(m.Node)] = m.RaftAddr
			}
			err := checkSeeds(members, seeds)
			require.Equal(t, 2*right > n, err == nil, "seeds %v: %v", seeds, err)
		}
		require.NoError(t, checkSeeds(members, nil), "with Join")
	}
	_, seeds := seedList(3, "node")
	require.NoError(t, checkSeeds(map[base.NodeID]string{1: seeds[1]}, seeds), "a seed of a cluster that began with one node's topics")
}
