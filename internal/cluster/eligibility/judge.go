package eligibility

import (
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Findings are what one node knows about the faults of all nodes, including itself.
type Findings struct {
	// Sick lists the nodes that are much slower than a majority of the nodes, or were until recently. Package slownodes has
	// the rules. Symptoms has the reason for each of them, unless the node only waits for the end of a long backoff.
	Sick     []base.NodeID
	Symptoms map[base.NodeID]string
	// Distant lists the nodes that are far from a majority of nodes that are close to each other.
	Distant []base.NodeID
	// SlowDisks lists the nodes whose fsyncs keep taking 250 ms or more. Unlike sickness, that is no comparison:
	// it can apply to all nodes at once.
	SlowDisks []base.NodeID
	// Hung lists the nodes that have been waiting for one fsync for several seconds. LongHung lists those that have
	// been waiting for a whole session timeout.
	Hung, LongHung []base.NodeID
	// Full lists the nodes whose disks are full.
	Full []base.NodeID
	// Shunned lists the peers whose responses arrive seconds late. IgnoredLeaders has the shards that should replace
	// such a peer as their leader. Package latepeers has the rules.
	Shunned        []base.NodeID
	IgnoredLeaders map[base.ShardID]base.NodeID
	// Cuts lists the links that do not work. Package cutlinks has the rule.
	Cuts Cuts
	Pace Pace
}

// Pace says how slow the cluster is as a whole. Timeouts follow it.
type Pace struct {
	// RoundTrip is the time in which this node reaches a majority, or 0 before it is known.
	RoundTrip time.Duration
	// SlowQuorum is set while every quorum includes a slow or hung disk. It reacts within two seconds.
	SlowQuorum bool
	// Doublings is how often to double the timeout of a replicated write. It rises only if SlowQuorum lasts.
	Doublings int
}

// Stretch extends a timeout that covers replicated writes, while no quorum has fast disks. A fixed timeout would
// then abort work that is making progress, and its repetition would add to the load.
func (p Pace) Stretch(timeout time.Duration) time.Duration { return timeout << p.Doublings }

// Duty is a set of things that a node does for the cluster.
type Duty uint8

// The duties. A node without a finding may do all of them. Judge has the exceptions.
const (
	// ServeReads is to respond from the node's own replicas and metadata. Otherwise it serves only the shards that it
	// still leads, and a change of the metadata hardly waits for the node.
	ServeReads Duty = 1 << iota
	// TakeWork is to take what another node could take instead. Otherwise the node's group members keep only the topics that
	// no member on another node subscribes to, and its workers ask for jobs late, and so get only those that others leave.
	TakeWork
	// TakeLocks is to take what other nodes must then wait for: row locks, turns, transactions and the locks of jobs.
	TakeLocks
	// Replicate is to be relied on for a quorum in plans and readiness checks, and to be chosen for new replicas. The
	// node's vote in Raft does not depend on it.
	Replicate
	// FinishMoves is to remain the destination of the replicas that are already moving to the node.
	FinishMoves
	// StoreRecords is to accept the records of producers.
	StoreRecords
	// TrustItsMetadata is to assume that the leaders which the node knows, including itself, still lead.
	TrustItsMetadata
	// ReclaimLeadership is to take a shard from a leader that is just as fit, because the shard prefers the node.
	ReclaimLeadership
)

// Judge decides what each node may do. It is a pure function, and retains f.
func Judge(f Findings) *Table {
	t := &Table{findings: f, rows: make(map[base.NodeID]row)}

	// A sick node would delay everyone who waits for it. It still replicates, because a quorum does not wait for its
	// slowest member.
	for _, node := range f.Sick {
		t.deny(node, ServeReads|TakeWork)
		t.handicap(node, Handicap{Sick: true})
	}
	// A distant node is a slow leader for everyone else. Its own program is still served best by its own replicas.
	for _, node := range f.Distant {
		t.handicap(node, Handicap{Distant: true})
	}
	// If all disks are slow, no node is sick, and the leaders should stay where they are. Each transfer would leave
	// a shard without a leader for several slow fsyncs.
	for _, node := range f.SlowDisks {
		t.deny(node, ReclaimLeadership)
	}
	for _, node := range f.Hung {
		t.deny(node, Replicate)
		// Raft handles no message during an fsync. If the node is also sick, a majority has working disks, and has elected
		// other leaders without telling it. If all disks hang, nothing has changed.
		if slices.Contains(f.Sick, node) {
			t.deny(node, TrustItsMetadata)
		}
	}
	for _, node := range f.LongHung {
		t.deny(node, FinishMoves)
	}
	for _, node := range f.Full {
		t.deny(node, StoreRecords)
		t.handicap(node, Handicap{Full: true})
	}
	// A shunned node's requests may arrive at once, while the responses take seconds. It could take a lock, but not end it.
	for _, node := range f.Shunned {
		t.deny(node, TakeLocks)
	}
	// A leader at one end of a cut link keeps its quorum, but the other end cannot write to it.
	for _, cut := range f.Cuts {
		weight := 1
		if cut.Failing {
			// Link 1-2 was repaired a moment ago, and now link 1-3 fails. Node 2 should lead, not node 3.
			weight = 2
		}
		t.handicap(cut.A, Handicap{CutWeight: weight})
		t.handicap(cut.B, Handicap{CutWeight: weight})
	}
	return t
}

func (t *Table) deny(node base.NodeID, duties Duty) {
	r := t.rows[node]
	r.denied |= duties
	t.rows[node] = r
}

// handicap adds to a node's Handicap. No leadership returns to a node that has one.
func (t *Table) handicap(node base.NodeID, h Handicap) {
	r := t.rows[node]
	r.denied |= ReclaimLeadership
	r.handicap.Full = r.handicap.Full || h.Full
	r.handicap.CutWeight += h.CutWeight
	r.handicap.Sick = r.handicap.Sick || h.Sick
	r.handicap.Distant = r.handicap.Distant || h.Distant
	t.rows[node] = r
}
