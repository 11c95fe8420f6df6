package clockguard

import (
	"encoding/json"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// cluster is three machines that poll each other.
type cluster struct {
	t     *testing.T
	now   time.Time // the true time
	nodes []*node
}

type node struct {
	*machine
	down bool
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{t: t, now: start}
	for range 3 {
		c.nodes = append(c.nodes, &node{newMachine(t, memStore{}), true})
	}
	for _, n := range c.nodes {
		c.start(n)
	}
	c.poll()
	return c
}

func (c *cluster) running() []*node {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(n *node) bool { return n.down })
}

func (c *cluster) stop(n *node) {
	n.Save()
	n.down = true
}

func (c *cluster) start(n *node) {
	n.open()
	n.down = false
	n.Join(func(bool) Poll {
		p := Poll{Peers: len(c.nodes) - 1}
		for _, peer := range c.running() {
			if peer != n {
				p.Votes = append(p.Votes, peer.Vote())
			}
		}
		return p
	})
}

// poll does what Run does each minute.
func (c *cluster) poll() {
	for _, n := range c.running() {
		n.renew(n.agreed.Load())
	}
}

func (c *cluster) setClock(n *node, skew time.Duration) { n.clock.Set(c.now.Add(skew)) }

func (c *cluster) setClocks(skew time.Duration) {
	for _, n := range c.nodes {
		c.setClock(n, skew)
	}
	c.poll()
}

func (c *cluster) run(d time.Duration) {
	c.poll()
	c.pass(d)
	c.poll()
}

// pass lets time pass without a poll.
func (c *cluster) pass(d time.Duration) {
	c.now = c.now.Add(d)
	for _, n := range c.nodes {
		if n.down {
			n.clock.Jump(d)
		} else {
			n.clock.Advance(d)
		}
	}
}

// requireAge checks the age of a timestamp on all running nodes.
func (c *cluster) requireAge(stamp time.Time, age time.Duration) {
	c.t.Helper()
	for _, n := range c.running() {
		require.True(c.t, n.Due(stamp, age-Tolerance))
		require.False(c.t, n.Due(stamp, age+Tolerance))
	}
}

func TestOneWrongClockChangesNoAge(t *testing.T) {
	for _, skew := range []time.Duration{year, 3 * day, -3 * day, -50 * year} {
		c := newCluster(t)
		n := c.nodes[0]
		c.run(day)
		c.setClock(n, skew)
		c.run(day)
		stamp := n.Stamp(n.clock.Now())
		c.stop(n)
		c.run(30 * day)
		c.start(n)
		c.run(day)
		c.setClock(n, 0)
		c.run(day)
		c.requireAge(start, 34*day)
		c.requireAge(stamp, 32*day)
	}
}

func TestPauseDuringPollOfWrongClockChangesNoAge(t *testing.T) {
	const pause = 8 * time.Hour
	for _, skew := range []time.Duration{year, -year} {
		for _, votesFirst := range []bool{true, false} {
			c := newCluster(t)
			n := c.nodes[0]
			c.setClock(n, skew)
			poll := n.poll
			n.poll = func(all bool) Poll {
				early := poll(all)
				c.pass(pause)
				if votesFirst {
					return early
				}
				return poll(all)
			}
			n.renew(n.agreed.Load())
			n.poll = poll

			require.WithinDuration(t, c.now, n.Stamp(n.clock.Now()), Tolerance)
			c.requireAge(start, pause)
		}
	}
}

func TestTimestampBeforeThePollOfAClockAheadExpires(t *testing.T) {
	c := newCluster(t)
	n := c.nodes[0]
	c.setClock(n, year)
	stamp := n.Stamp(n.clock.Now())
	require.Equal(t, start.Add(year), stamp.UTC())
	c.run(day)
	c.setClock(n, 0)
	c.run(day)
	c.requireAge(stamp, 2*day)
}

func TestNodeThatStartsAloneAndBehindKeepsLifetime(t *testing.T) {
	c := newCluster(t)
	for _, n := range c.nodes {
		c.stop(n)
	}
	first := c.nodes[0]
	c.setClock(first, -year)
	c.start(first)
	c.start(c.nodes[1])
	stamp := first.Stamp(first.clock.Now()) // its next poll is yet to come
	c.start(c.nodes[2])
	c.run(day)
	c.requireAge(stamp, day)
}

func TestHistorySurvivesTheReplacementOfAllNodes(t *testing.T) {
	c := newCluster(t)
	c.setClocks(-year)
	stamp := c.nodes[0].clock.Now()
	c.run(day)
	c.setClocks(0)
	for _, n := range c.nodes {
		c.stop(n)
		n.disk = memStore{}
		c.run(day)
		c.start(n)
	}
	c.requireAge(stamp, 4*day)
}

func TestDowntimeOfWholeClusterCountsAfterGrace(t *testing.T) {
	c := newCluster(t)
	for _, n := range c.nodes {
		c.stop(n)
	}
	c.run(30 * day)
	for _, n := range c.nodes {
		c.start(n)
	}
	c.run(Grace / 2)
	c.requireAge(start, Grace/2)
	c.run(Grace / 2)
	c.requireAge(start, 30*day+Grace)
}

func TestVoteSurvivesJSON(t *testing.T) {
	c := newCluster(t)
	c.setClocks(-year)
	c.setClocks(day)
	sent := c.nodes[0].Vote()
	encoded, err := json.Marshal(sent)
	require.NoError(t, err)
	var received Vote
	require.NoError(t, json.Unmarshal(encoded, &received))
	require.Equal(t, sent, received)
}
