package leadership

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core/coretest"
	"github.com/leatlog/leat/internal/cluster/eligibility"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/raftmeta"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func nodesOf(replicas []raftmeta.Replica) (nodes []base.NodeID) {
	for _, r := range replicas {
		nodes = append(nodes, r.Node)
	}
	return nodes
}

// oneShard returns a cluster of n nodes, and a shard with a voter on each.
func oneShard(t testing.TB, n int) (coretest.Core, *raftmeta.Shard) {
	c := coretest.New(t, n, 1, n)
	p, _ := c.Image().Partition("t", 0)
	return c, c.Image().Shard(p.Shard)
}

func cut(a, b base.NodeID, failing bool) eligibility.Cut {
	return eligibility.Cut{A: min(a, b), B: max(a, b), Failing: failing}
}

func TestRank(t *testing.T) {
	cl, s := oneShard(t, 3)
	a, b, c := s.Preferred[0], s.Preferred[1], s.Preferred[2]
	type nodes = []base.NodeID
	for name, tc := range map[string]struct {
		findings eligibility.Findings
		want     nodes
		whyNot   string // a cannot be elected
	}{
		"healthy":                  {eligibility.Findings{}, nodes{a, b, c}, ""},
		"slow disk":                {eligibility.Findings{SlowDisks: nodes{a}}, nodes{a, b, c}, ""},
		"all full":                 {eligibility.Findings{Full: nodes{a, b, c}}, nodes{a, b, c}, ""},
		"full, sick and distant":   {eligibility.Findings{Full: nodes{a}, Sick: nodes{b}, Distant: nodes{c}}, nodes{c, b, a}, "has a full disk"},
		"sick":                     {eligibility.Findings{Sick: nodes{a}}, nodes{b, c, a}, "is sick"},
		"distant":                  {eligibility.Findings{Distant: nodes{a}}, nodes{b, c, a}, "is distant"},
		"cut beside a distant one": {eligibility.Findings{Distant: nodes{c}, Cuts: eligibility.Cuts{cut(a, b, true)}}, nodes{c, a, b}, "has a cut link"},
		"cut after another":        {eligibility.Findings{Cuts: eligibility.Cuts{cut(a, b, true), cut(a, c, false)}}, nodes{c, b, a}, "has a cut link"},
	} {
		t.Run(name, func(t *testing.T) {
			table := eligibility.Judge(tc.findings)
			require.Equal(t, tc.want, nodesOf(Rank(cl.Image(), table, s.ID)))
			_, whyNot := Preferred(cl.Image(), table, s)
			require.Equal(t, tc.whyNot, whyNot)
		})
	}
}

func TestLeadershipDoesNotReturnToASlowDisk(t *testing.T) {
	c, s := oneShard(t, 3)
	to, ok := Reclaimer(c.Image(), new(eligibility.Table), s.ID, s.Preferred[1])
	require.True(t, ok)
	require.Equal(t, s.Preferred[0], to.Node)
	_, ok = Reclaimer(c.Image(), eligibility.Judge(eligibility.Findings{SlowDisks: s.Preferred}), s.ID, s.Preferred[1])
	require.False(t, ok)
}

// With fixed inputs, the best voter keeps the leadership, and no sequence of transfers returns to a former leader.
func TestChosenLeaderChoosesItself(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		const size = 5
		c, s := oneShard(t, size)
		node := rapid.SampledFrom(s.Preferred)
		some := func(label string) []base.NodeID {
			return rapid.SliceOfNDistinct(node, 0, 3, rapid.ID).Draw(rt, label)
		}
		if rapid.Bool().Draw(rt, "moving") {
			target := rapid.SliceOfNDistinct(node, 1, size-1, rapid.ID).Draw(rt, "target")
			moves, errs := raftmeta.PlanReassignment(c.Image(), []raftmeta.Reassignment{{Topic: "t", Replicas: target}})
			require.NoError(rt, errs[0])
			c.Apply(moves[0])
		}
		for _, n := range some("fenced") {
			c.Fence(n)
		}
		f := eligibility.Findings{Sick: some("sick"), Distant: some("distant"), Full: some("full"), SlowDisks: some("slow")}
		for range rapid.IntRange(0, 3).Draw(rt, "cuts") {
			ends := rapid.SliceOfNDistinct(node, 2, 2, rapid.ID).Draw(rt, "ends")
			f.Cuts = append(f.Cuts, cut(ends[0], ends[1], rapid.Bool().Draw(rt, "failing")))
		}
		img, table := c.Image(), eligibility.Judge(f)
		choices := func(leader base.NodeID) []base.NodeID {
			if fitter := Fitter(img, table, s.ID, leader); len(fitter) > 0 {
				return nodesOf(fitter)
			}
			if to, ok := Reclaimer(img, table, s.ID, leader); ok && !img.Shard(s.ID).Moving() {
				return []base.NodeID{to.Node}
			}
			return nil
		}

		require.Empty(rt, choices(Rank(img, table, s.ID)[0].Node))
		leaders := []base.NodeID{node.Draw(rt, "first leader")}
		for next := choices(leaders[0]); len(next) > 0; next = choices(leaders[len(leaders)-1]) {
			ready := rapid.SampledFrom(next).Draw(rt, "first ready")
			require.False(rt, slices.Contains(leaders, ready), "%v, then %d again", leaders, ready)
			r, _ := img.Shard(s.ID).On(ready)
			require.Equal(rt, raftmeta.ReplicaVoter, r.State, "the move would take the leadership back")
			leaders = append(leaders, ready)
		}
	})
}
