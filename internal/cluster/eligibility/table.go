package eligibility

import (
	"maps"
	"slices"
	"sync/atomic"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
)

// Table says what each node may do. It is immutable. In the zero value, every node may do everything.
type Table struct {
	findings Findings
	rows     map[base.NodeID]row // only of nodes with a finding
}

type row struct {
	denied   Duty
	handicap Handicap
}

// Handicap says what makes a node a worse leader than others. Package leadership weighs its fields. A node with a
// handicap still leads a shard that has no better voter.
type Handicap struct {
	Full      bool // the node accepts no records
	CutWeight int  // 2 for each link of the node that is failing now, and 1 for each that has failed recently
	Sick      bool
	Distant   bool
}

// May reports whether a node may do all of the given duties.
func (t *Table) May(node base.NodeID, duties Duty) bool { return t.rows[node].denied&duties == 0 }

// Unable returns the nodes that may not do all of the given duties, in ascending order. The caller owns the slice.
func (t *Table) Unable(duties Duty) (nodes []base.NodeID) {
	for node := range t.rows {
		if !t.May(node, duties) {
			nodes = append(nodes, node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Handicap returns what makes a node a worse leader than others.
func (t *Table) Handicap(node base.NodeID) Handicap { return t.rows[node].handicap }

// Ignores reports whether to drop a node's Raft messages to a shard, so that the shard elects another leader.
func (t *Table) Ignores(node base.NodeID, shard base.ShardID) bool {
	return node != 0 && t.findings.IgnoredLeaders[shard] == node
}

// Cuts returns the links that do not work. The slice must not be modified.
func (t *Table) Cuts() Cuts { return t.findings.Cuts }

// Symptom returns why a node is sick, for a message. It returns "" if the node is not sick, or has recovered.
func (t *Table) Symptom(node base.NodeID) string { return t.findings.Symptoms[node] }

// Pace returns how slow the cluster is as a whole.
func (t *Table) Pace() Pace { return t.findings.Pace }

// Cut is a link that does not work, although a third node reaches both of its ends.
type Cut struct {
	A, B base.NodeID // A < B
	// Failing is set if the link was bad in its latest sample. Otherwise it only has failed recently.
	Failing bool
}

// Cuts lists each cut link once.
type Cuts []Cut

// Among reports whether the link between any two of the nodes is cut.
func (all Cuts) Among(nodes ...base.NodeID) bool {
	return slices.ContainsFunc(all, func(c Cut) bool { return slices.Contains(nodes, c.A) && slices.Contains(nodes, c.B) })
}

// Touch reports whether a node is at one end of a cut link.
func (all Cuts) Touch(node base.NodeID) bool {
	return slices.ContainsFunc(all, func(c Cut) bool { return c.A == node || c.B == node })
}

// Current holds a node's latest Table. It is safe for concurrent use, and the zero value holds the zero Table.
type Current struct {
	table   atomic.Pointer[Table]
	changed engine.Broadcast
}

// noFindings is the table of a node that has not observed anything yet.
var noFindings Table

// Table returns the latest table. It costs an atomic load.
func (c *Current) Table() *Table {
	if t := c.table.Load(); t != nil {
		return t
	}
	return &noFindings
}

// Next returns a channel that is closed when the duties or the handicap of a node next change. Call it before Table.
func (c *Current) Next() <-chan struct{} { return c.changed.Next() }

// Set replaces the table, and reports whether the duties or the handicap of a node have changed. Calls must not overlap.
func (c *Current) Set(t *Table) (changed bool) {
	changed = !maps.Equal(t.rows, c.Table().rows)
	c.table.Store(t)
	if changed {
		c.changed.Fire()
	}
	return changed
}
