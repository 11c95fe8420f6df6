package vitals

import (
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
)

// Symptom is the reason that a node is sick. Nodes exchange the values, and alerts show them.
type Symptom string

// The symptoms.
const (
	SlowDisk Symptom = "its disk is slow or hangs"
	Starved  Symptom = "its process is short of CPU time or memory"
	Lagging  Symptom = "its replicas lag"
	FullDisk Symptom = "its disk is full"
	Flapping Symptom = "it has failed repeatedly"

	PoorContact Symptom = "its connections to the other nodes keep breaking or timing out"
)

// Signal holds the sick and the distant nodes. It is safe for concurrent use, and the zero value has none.
type Signal struct {
	sick       atomic.Pointer[map[base.NodeID]Symptom]
	distant    atomic.Pointer[[]base.NodeID]
	slow       atomic.Pointer[map[base.NodeID]time.Duration]
	recovering atomic.Pointer[[]base.NodeID]
	stretch    atomic.Int64 // see judge.stretch
	slowQuorum atomic.Bool  // see judge.slowQuorum
	trip       atomic.Int64 // see RoundTrip
	changed    engine.Broadcast
}

// Sick reports whether a node should leave its work to the others. It costs an atomic load.
func (s *Signal) Sick(node base.NodeID) bool { return s.All()[node] != "" }

// All returns the sick nodes. The map must not be modified.
func (s *Signal) All() map[base.NodeID]Symptom {
	if sick := s.sick.Load(); sick != nil {
		return *sick
	}
	return nil
}

// Distant reports whether a node is far from a majority of nodes that are close to each other. It should not lead,
// but is not sick: its own program is still served best by its replicas.
func (s *Signal) Distant(node base.NodeID) bool { return slices.Contains(s.allDistant(), node) }

// Recovering reports whether a sick or distant node only waits for the end of its backoff.
func (s *Signal) Recovering(node base.NodeID) bool {
	return slices.Contains(loadNodes(&s.recovering), node)
}

// HasSlowDisk reports whether a node has the alert "slow disk". Unlike Sick, that needs no healthy majority. Next does
// not report its changes.
func (s *Signal) HasSlowDisk(node base.NodeID) bool { return s.SlowSync(node) > 0 }

// SlowSync returns the fsync time of a node that has a slow disk, and otherwise 0.
func (s *Signal) SlowSync(node base.NodeID) time.Duration {
	if slow := s.slow.Load(); slow != nil {
		return (*slow)[node]
	}
	return 0
}

// RoundTrip returns the last known result of Node.RoundTrip, or 0.
func (s *Signal) RoundTrip() time.Duration { return time.Duration(s.trip.Load()) }

func (s *Signal) allDistant() []base.NodeID { return loadNodes(&s.distant) }

func loadNodes(from *atomic.Pointer[[]base.NodeID]) []base.NodeID {
	if nodes := from.Load(); nodes != nil {
		return *nodes
	}
	return nil
}

// setNodes replaces one of the signal's sorted lists, and reports a change through Next.
func (s *Signal) setNodes(list *atomic.Pointer[[]base.NodeID], nodes []base.NodeID) {
	if !slices.Equal(nodes, loadNodes(list)) {
		list.Store(&nodes)
		s.changed.Fire()
	}
}

// Next returns a channel that is closed at the next change. Call it before reading the signal.
func (s *Signal) Next() <-chan struct{} { return s.changed.Next() }

// Set replaces the sick nodes, and reports whether they have changed. It retains the map. Calls must not overlap.
func (s *Signal) Set(sick map[base.NodeID]Symptom) (changed bool) {
	if changed = !maps.Equal(sick, s.All()); changed {
		s.sick.Store(&sick)
		s.changed.Fire()
	}
	return changed
}

// Stretch extends a timeout that covers replicated writes, while no quorum has fast disks. A fixed timeout would
// then abort work that is making progress, and its repetition would add to the load. It costs an atomic load.
func (s *Signal) Stretch(d time.Duration) time.Duration { return d << s.stretch.Load() }

// SlowQuorum reports whether every quorum includes a slow or hung disk. It turns true within two samples.
func (s *Signal) SlowQuorum() bool { return s.slowQuorum.Load() }

// HangTime returns the fsync time from which a disk counts as hung. It stays above that of the fastest quorum.
func (s *Signal) HangTime() time.Duration { return min(max(hungMin, s.Stretch(2*alertMin)), hungMax) }
