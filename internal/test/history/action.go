package history

import (
	"fmt"
	"time"
)

// Action is the operation that a call requests.
type Action interface {
	fmt.Stringer
	result(Result) string
}

// Send appends values to a partition, in order, at consecutive offsets.
type Send struct {
	Partition Partition
	Producer  string // producer ID; a restarted producer needs a new one
	// Sequence numbers the producer's sends to the partition in the order of their first attempts.
	// A retry reuses the number.
	Sequence   int64
	Values     []string
	Key        string // shared by all values, in a compacted topic
	Idempotent bool
	// Batch is set if the values were sent as one record batch, which takes one slot in the
	// deduplication window.
	Batch bool
	// Transaction names the transaction that the send belongs to, if any. The send then has the
	// transaction's outcome: OK, with the record's offset, if it committed, and Failed if it
	// aborted.
	Transaction string
}

// Read fetches records starting at Position.
type Read struct {
	Partition Partition
	Position  int64
	// Current is set if the leader serves the read and the result is at least as recent as the
	// call. Other reads may be served by a lagging replica.
	Current bool
}

// Seek sets the position of the client's next Read. None means that the next Read may start
// anywhere, as after a rebalance.
type Seek struct {
	Partition Partition
	Position  int64
}

// EndOffset asks the leader for the offset after the last readable record.
type EndOffset struct{ Partition Partition }

// HighWatermark asks a node for its high watermark of a partition. Node identifies one run of the
// node, from start to stop.
type HighWatermark struct {
	Partition Partition
	Node      string
}

// CreateTopic asks a node to create a topic. Number must be unique per call.
type CreateTopic struct {
	Name   string
	Number int64
	Node   string // one run of the node
}

// DeleteTopic asks a node to delete a topic by name.
type DeleteTopic struct{ Name, Node string }

// LookUp asks a node which incarnation of a topic it knows.
type LookUp struct{ Name, Node string }

// Trim deletes the records before an offset.
type Trim struct {
	Partition Partition
	Before    int64
}

// Commit commits a group's offset for a partition.
type Commit struct {
	Group      string
	Partition  Partition
	Member     string
	Generation int64 // None if unknown
	Offset     int64
}

// Committed fetches a group's committed offset for a partition.
type Committed struct {
	Group     string
	Partition Partition
}

// Own records that a partition was assigned to a group member.
type Own struct {
	Group      string
	Partition  Partition
	Member     string
	Generation int64 // None if unknown
	// Described is set if the coordinator, not the member, reported the assignment. The coordinator
	// may know the member by another name and the report may be stale, so commits are not checked
	// against it.
	Described bool
}

// Admin requests a change to topics or nodes.
type Admin struct{ What string }

// Fault records that a fault was injected.
type Fault struct{ What string }

// Heal records that all faults are healed. Calls must succeed again within the given time.
type Heal struct{ Within time.Duration }

// Drained records that a set of clients has, together, read all records of one topic or of all
// topics.
type Drained struct {
	Readers []string
	Topic   string // empty for all topics
}

func (s Send) String() string {
	kind := ""
	if s.Idempotent {
		kind = " idempotent"
	}
	return fmt.Sprintf("send %s to %s as%s producer %s sequence %d", quoted(s.Values), s.Partition, kind, s.Producer, s.Sequence)
}
func (s Send) result(r Result) string { return fmt.Sprintf(" at offset %d", r.Offset) }

func (r Read) String() string {
	kind := "read"
	if r.Current {
		kind = "read of the leader"
	}
	return fmt.Sprintf("%s %s from %d", kind, r.Partition, r.Position)
}

func (r Read) result(res Result) string {
	switch n := len(res.Records); {
	case n == 0:
		return " nothing"
	case n <= 4:
		return fmt.Sprintf(" %q", res.Records)
	default:
		return fmt.Sprintf(" %d records, %q to %q", n, res.Records[0], res.Records[n-1])
	}
}

func (s Seek) String() string {
	if s.Position == None {
		return fmt.Sprintf("lose the position in %s", s.Partition)
	}
	return fmt.Sprintf("seek in %s to %d", s.Partition, s.Position)
}
func (s Seek) result(Result) string { return "" }

func (e EndOffset) String() string         { return fmt.Sprintf("end offset of %s", e.Partition) }
func (e EndOffset) result(r Result) string { return fmt.Sprintf(" %d", r.Offset) }

func (h HighWatermark) String() string {
	return fmt.Sprintf("high watermark of %s on %s", h.Partition, h.Node)
}
func (h HighWatermark) result(r Result) string { return fmt.Sprintf(" %d", r.Offset) }

func (t CreateTopic) String() string {
	return fmt.Sprintf("create topic %s on %s as number %d", t.Name, t.Node, t.Number)
}
func (t CreateTopic) result(Result) string { return "" }

func (t DeleteTopic) String() string       { return fmt.Sprintf("delete topic %s on %s", t.Name, t.Node) }
func (t DeleteTopic) result(Result) string { return "" }

func (l LookUp) String() string { return fmt.Sprintf("look up topic %s on %s", l.Name, l.Node) }
func (l LookUp) result(r Result) string {
	if r.Offset == None {
		return " none"
	}
	return fmt.Sprintf(" number %d", r.Offset)
}

func (t Trim) String() string       { return fmt.Sprintf("trim %s before %d", t.Partition, t.Before) }
func (t Trim) result(Result) string { return "" }

func (c Commit) String() string {
	return fmt.Sprintf("commit %d of %s for group %s as member %s%s", c.Offset, c.Partition, c.Group, c.Member, generation(c.Generation))
}
func (c Commit) result(Result) string { return "" }

func (c Committed) String() string {
	return fmt.Sprintf("committed offset of %s for group %s", c.Partition, c.Group)
}

func (c Committed) result(r Result) string {
	if r.Offset == None {
		return " none"
	}
	return fmt.Sprintf(" %d", r.Offset)
}

func (o Own) String() string {
	described := ""
	if o.Described {
		described = "described: "
	}
	return fmt.Sprintf("%sown %s in group %s as member %s%s", described, o.Partition, o.Group, o.Member, generation(o.Generation))
}
func (o Own) result(Result) string { return "" }

func (a Admin) String() string       { return a.What }
func (a Admin) result(Result) string { return "" }

func generation(g int64) string {
	if g == None {
		return ""
	}
	return fmt.Sprintf(" of generation %d", g)
}

func (f Fault) String() string       { return "fault: " + f.What }
func (f Fault) result(Result) string { return "" }

func (h Heal) String() string       { return fmt.Sprintf("heal; calls succeed within %s", h.Within) }
func (h Heal) result(Result) string { return "" }

func (d Drained) String() string       { return fmt.Sprintf("%q have read everything", d.Readers) }
func (d Drained) result(Result) string { return "" }

// quoted formats values, abbreviating long lists.
func quoted(values []string) string {
	if len(values) <= 4 {
		return fmt.Sprintf("%q", values)
	}
	return fmt.Sprintf("%d values, %q to %q,", len(values), values[0], values[len(values)-1])
}
