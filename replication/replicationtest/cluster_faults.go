package replicationtest

import (
	"time"

	"github.com/leatlog/leat/internal/sim/faultnet"
)

// Link describes the quality of a network link between nodes.
type Link struct {
	// Latency is the one-way delay, and Jitter the maximum random addition to it.
	Latency, Jitter time.Duration
	// BytesPerSecond limits the bandwidth. Zero means no limit.
	BytesPerSecond int
	// BreakChance is the probability, from 0 to 1, that a write breaks its connection.
	BreakChance float64
}

// Cut cuts the link between two nodes in both directions. Data in flight is held until Heal, and
// neither node is notified.
func (c *Cluster) Cut(a, b int) { c.t.Helper(); c.sim.Network().Cut(c.names(a, b)) }

// CutOneWay cuts the link between two nodes in one direction only.
func (c *Cluster) CutOneWay(from, to int) { c.t.Helper(); c.sim.Network().CutOneWay(c.names(from, to)) }

func (c *Cluster) names(a, b int) (string, string) {
	c.t.Helper()
	return c.sim.Host(a), c.sim.Host(b)
}

// Isolate cuts a node off from all other nodes and from clients.
func (c *Cluster) Isolate(id int) { c.t.Helper(); c.sim.Isolate(id) }

// Rejoin undoes Isolate.
func (c *Cluster) Rejoin(id int) { c.t.Helper(); c.sim.Rejoin(id) }

// Partition cuts all links between nodes in different groups.
func (c *Cluster) Partition(groups ...[]int) {
	c.t.Helper()
	named := make([][]string, len(groups))
	for i, group := range groups {
		for _, id := range group {
			named[i] = append(named[i], c.sim.Host(id))
		}
	}
	c.sim.Network().Partition(named...)
}

// Chain cuts the links among the given nodes, except those between neighbors in the given order.
func (c *Cluster) Chain(ids ...int) { c.t.Helper(); c.sim.Network().Chain(c.allNames(ids)...) }

// OneWayRing cuts the links among the given nodes, except the one-way links from each node to the
// next and from the last to the first.
func (c *Cluster) OneWayRing(ids ...int) {
	c.t.Helper()
	c.sim.Network().OneWayRing(c.allNames(ids)...)
}

func (c *Cluster) allNames(ids []int) []string {
	c.t.Helper()
	var names []string
	for _, id := range ids {
		names = append(names, c.sim.Host(id))
	}
	return names
}

// Heal undoes all cuts.
func (c *Cluster) Heal() { c.sim.Heal() }

// Slow applies l to the link between two nodes, in both directions.
func (c *Cluster) Slow(a, b int, l Link) {
	c.t.Helper()
	x, y := c.names(a, b)
	c.sim.Network().Slow(x, y, faultnet.Conditions(l))
}

// SlowAll applies l to every link, including the links of clients.
func (c *Cluster) SlowAll(l Link) { c.sim.Network().SlowAll(faultnet.Conditions(l)) }

// Fast undoes Slow and SlowAll.
func (c *Cluster) Fast() { c.sim.Network().Fast() }

// ResetConnections breaks every open connection.
func (c *Cluster) ResetConnections() { c.sim.Network().ResetAll() }

// FillDisk makes every write to a node's disk fail for lack of space, as if the disk reserve were
// also exhausted. The node fails and must be restarted after RepairDisk.
func (c *Cluster) FillDisk(id int) { c.t.Helper(); c.sim.Disk(id).Fill() }

// FailDisk makes every fsync on a node's disk fail.
func (c *Cluster) FailDisk(id int) { c.t.Helper(); c.sim.Disk(id).FailSync() }

// HangDisk makes every fsync on a node's disk block until RepairDisk.
func (c *Cluster) HangDisk(id int) { c.t.Helper(); c.sim.Disk(id).HangSync() }

// SlowDisk adds delay to each fsync of a node's Raft log, which all replicated writes and elections wait for.
// It lasts until RepairDisk, also across restarts. Background work, such as a flush, is not delayed, so that the
// clock of a synctest bubble keeps running.
func (c *Cluster) SlowDisk(id int, delay time.Duration) { c.t.Helper(); c.sim.Disk(id).SlowSync(delay) }

// RepairDisk undoes FillDisk, FailDisk, SlowDisk and HangDisk.
func (c *Cluster) RepairDisk(id int) { c.t.Helper(); c.sim.Disk(id).Repair() }
