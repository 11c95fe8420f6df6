package raftmeta

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/cluster/placement"
)

const (
	// sizePeriod is how long a shard's highest size is remembered, at least. Sizes that rise and
	// fall within this time, as with retention and daily load, look constant to the balancer.
	sizePeriod = 24 * time.Hour
	// capacityPeriod is how long a node's highest capacity is remembered, at least. Capacity seems
	// to drop between the removal of data and the reclamation of its space.
	capacityPeriod = 15 * time.Minute
)

// A UsageReport is one node's measurement of its disk.
type UsageReport struct {
	// Free is the space available for more replicas, in bytes, or -1 if it is unknown.
	Free int64 `json:"free"`
	// Bytes holds the size of each replica that the node has measured.
	Bytes map[ShardID]int64 `json:"bytes"`
	// Compression is how many bytes of replicas the node stores in one byte of its disk. Below 1, it counts as 1.
	Compression float64 `json:"compression,omitempty"`
}

// Usage holds the measured sizes of shards and capacities of nodes, and their recent history. It
// is an input of plans (see [Image.WithUsage]) and is not part of the metadata. A Usage is
// immutable. The zero value and nil have no measurements.
type Usage struct{ table usageTable }

type usageTable struct {
	Shards map[ShardID]shardUsage `json:"shards"`
	Nodes  map[NodeID]nodeUsage   `json:"nodes"`
}

type shardUsage struct {
	Bytes int64 `json:"bytes"`
	Peak  peak  `json:"peak"`
	// Moved is how much longer the shard counts as recently moved.
	Moved time.Duration `json:"moved,omitempty"`
	// Partitions and NextReplica are those of the Shard, to detect deletions and moves.
	Partitions  int       `json:"partitions"`
	NextReplica ReplicaID `json:"next"`
}

type nodeUsage struct {
	Free int64 `json:"free"` // -1 if unknown, and then Capacity is unknown too
	// Capacity is the size of the node's replicas plus what its free space holds at their compression. Free has no
	// such factor, because a replica may arrive uncompressed.
	Capacity peak `json:"capacity"`
	hung     bool
}

// peak tracks the highest value of the current period and of the previous one.
type peak struct {
	Current  int64         `json:"current"`
	Previous int64         `json:"previous"`
	Age      time.Duration `json:"age"` // of the current period
}

func (p peak) value() int64 { return max(p.Current, p.Previous) }

func (p peak) with(value int64, elapsed, period time.Duration) peak {
	p.Age += elapsed
	if p.Age >= period {
		p = peak{Previous: p.Current}
	}
	p.Current = max(p.Current, value)
	return p
}

// Next returns u updated with the reports that nodes made on img, elapsed after the previous ones.
// A shard's size is that of its largest voter. Shards and nodes without a report keep their last
// measurement, or remain unknown.
func (u *Usage) Next(img *Image, reports map[NodeID]UsageReport, elapsed time.Duration) *Usage {
	next := usageTable{Shards: make(map[ShardID]shardUsage), Nodes: make(map[NodeID]nodeUsage)}
	moving := make(map[NodeID]bool)
	unmeasured := make(map[NodeID]int64) // the size of the voters that a node has omitted, as far as it is known
	for s := range img.Shards() {
		if s.Kind == ShardMetadata {
			continue
		}
		bytes := int64(-1)
		for _, r := range s.Replicas {
			moving[r.Node] = moving[r.Node] || s.Moving()
			complete := r.State == ReplicaVoter || r.State == ReplicaRemoving && slices.Contains(s.Before, r.Node)
			if n, ok := reports[r.Node].Bytes[s.ID]; ok && complete {
				bytes = max(bytes, n)
			}
		}
		switch last, known := u.shard(s.ID); {
		case bytes >= 0 && known:
			next.Shards[s.ID] = last.next(s, bytes, elapsed)
		case bytes >= 0:
			next.Shards[s.ID] = shardUsage{NextReplica: s.NextReplica}.next(s, bytes, 0)
		case known:
			next.Shards[s.ID] = last
		}
		for _, r := range s.Replicas {
			if _, ok := reports[r.Node].Bytes[s.ID]; !ok && r.State == ReplicaVoter {
				unmeasured[r.Node] += next.Shards[s.ID].Bytes
			}
		}
	}
	for b := range img.Brokers() {
		last, known := u.node(b.ID)
		if report, ok := reports[b.ID]; ok && moving[b.ID] {
			next.Nodes[b.ID] = last.next(report, unmeasured[b.ID], 0) // a replica in transit is neither reported nor free
		} else if ok {
			next.Nodes[b.ID] = last.next(report, unmeasured[b.ID], elapsed)
		} else if known {
			next.Nodes[b.ID] = last
		}
	}
	return &Usage{next}
}

func (u shardUsage) next(s *Shard, bytes int64, elapsed time.Duration) shardUsage {
	if deleted := u.Bytes - bytes; s.Partitions < u.Partitions && deleted > 0 { // these bytes will not return
		u.Peak.Current -= deleted
		u.Peak.Previous -= deleted
	}
	u.Moved = max(0, u.Moved-elapsed)
	if s.NextReplica != u.NextReplica {
		u.Moved = sizePeriod
	}
	u.Bytes, u.Peak = bytes, u.Peak.with(bytes, elapsed, sizePeriod)
	u.Partitions, u.NextReplica = s.Partitions, s.NextReplica
	return u
}

func (u nodeUsage) next(report UsageReport, unmeasured int64, elapsed time.Duration) nodeUsage {
	if report.Free < 0 {
		return nodeUsage{Free: -1, hung: report.Free == placement.HungDisk}
	}
	capacity := int64(float64(report.Free)*max(1, report.Compression)) + unmeasured
	for _, bytes := range report.Bytes {
		capacity += bytes
	}
	return nodeUsage{Free: report.Free, Capacity: u.Capacity.with(capacity, elapsed, capacityPeriod)}
}

// ShardBytes returns the last measured size of one replica of a shard, or -1 if it is unknown.
func (u *Usage) ShardBytes(id ShardID) int64 {
	if s, ok := u.shard(id); ok {
		return s.Bytes
	}
	return -1
}

// MarshalJSON encodes u for other nodes. The encoding is not meant to be stored.
func (u *Usage) MarshalJSON() ([]byte, error) { return json.Marshal(u.table) }

// UnmarshalJSON decodes the result of MarshalJSON into a new Usage.
func (u *Usage) UnmarshalJSON(b []byte) error { return json.Unmarshal(b, &u.table) }

func (u *Usage) shard(id ShardID) (s shardUsage, ok bool) {
	if u != nil {
		s, ok = u.table.Shards[id]
	}
	return s, ok
}

func (u *Usage) node(id NodeID) (n nodeUsage, ok bool) {
	if u != nil {
		n, ok = u.table.Nodes[id]
	}
	return n, ok
}

func (img *Image) hangs(node NodeID) bool {
	u, _ := img.usage.node(node)
	return u.hung
}

func (img *Image) isFull(node NodeID) bool {
	u, ok := img.usage.node(node)
	return ok && u.Free == 0
}

// WithUsage returns a copy of img on which the Plan functions consider the sizes of shards and the
// free space of nodes. Without a Usage, they treat all shards as equal and all disks as unlimited.
func (img *Image) WithUsage(u *Usage) *Image {
	c := *img
	c.usage = u
	return &c
}
