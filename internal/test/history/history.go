package history

import (
	"cmp"
	"slices"
	"sync"
	"time"
)

// History records client operations and the final contents of replicas.
type History struct {
	seed      uint64
	begun     time.Time
	pieceTime time.Duration // timeout of each porcupine run

	mu       sync.Mutex
	ops      []Op
	replicas []Replica
	topics   map[string]Topic
}

// Topic describes which records a topic may drop or hide. The zero value keeps all records.
type Topic struct {
	// Retained topics delete old records through retention.
	Retained bool
	// Compacted topics remove records from the middle of the log.
	Compacted bool
	// Transactional topics are written only in transactions and read with read_committed, so
	// readers skip some offsets.
	Transactional bool
}

// Replica is the complete final content of a partition replica, after all faults have healed and
// the replica has caught up.
type Replica struct {
	Name      string // node name
	Partition Partition
	Start     int64 // log start offset
	End       int64 // log end offset
	Records   []Record
	// Applied is the replica's applied Raft index, and Hash is a hash of its content at that index.
	// An empty Hash is not compared. Record a hash that covers several partitions, such as a
	// shard's, as a separately named Replica without records.
	Applied uint64
	Hash    string
}

// New returns an empty History that starts now. The seed is included in reports.
func New(seed uint64) *History {
	return &History{seed: seed, begun: time.Now(), pieceTime: pieceTime, topics: make(map[string]Topic)}
}

// Call is a call in progress.
type Call struct {
	h *History
	i int
}

// Begin records the start of a client's call.
func (h *History) Begin(client string, a Action) Call {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, Op{Client: client, Action: a, Start: time.Since(h.begun), End: Never})
	return Call{h, len(h.ops) - 1}
}

// OK records that the call succeeded with result r.
func (c Call) OK(r Result) { c.end(func(o *Op) { o.Outcome, o.Result = OK, r }) }

// Failed records that the call had no effect and will have none.
func (c Call) Failed(err error) { c.end(func(o *Op) { o.Outcome, o.Err = Failed, err.Error() }) }

// Unknown records that the client does not know whether the call has an effect.
func (c Call) Unknown(err error) { c.end(func(o *Op) { o.Outcome, o.Err = Unknown, err.Error() }) }

func (c Call) end(f func(*Op)) {
	c.h.mu.Lock()
	defer c.h.mu.Unlock()
	o := &c.h.ops[c.i]
	o.End = time.Since(c.h.begun)
	f(o)
}

// Note records an instantaneous action: Seek, Own, Fault, Heal or Drained.
func (h *History) Note(client string, a Action) { h.Begin(client, a).OK(Result{}) }

// Add records a call whose times are known.
func (h *History) Add(o Op) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ops = append(h.ops, o)
}

// Replica records the final content of a replica.
func (h *History) Replica(r Replica) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.replicas = append(h.replicas, r)
}

// Declare sets the properties of a topic incarnation.
func (h *History) Declare(topic string, t Topic) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.topics[topic] = t
}

// Since returns the time since the history began.
func (h *History) Since() time.Duration { return time.Since(h.begun) }

// Ops returns the calls recorded so far, sorted by start time.
func (h *History) Ops() []Op {
	h.mu.Lock()
	ops := slices.Clone(h.ops)
	h.mu.Unlock()
	slices.SortStableFunc(ops, func(a, b Op) int { return cmp.Compare(a.Start, b.Start) })
	return ops
}
