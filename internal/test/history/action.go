package history

import (
	"fmt"
	"time"
)

// Action is what a call asks for.
type Action interface {
	fmt.Stringer
	result(Result) string
}

// Send appends values to a partition, in order, at consecutive offsets.
type Send struct {
	Partition Partition
	Producer  string // a producer id: one that starts anew is another
	// Sequence counts the producer's sends to the partition in the order in which
	// they were first called. A retry has the number of the first try.
	Sequence   int64
	Values     []string
	Key        string // of all of them, in a compacted topic
	Idempotent bool
	// Batch tells that the values went as one record batch, so that the window of
	// duplicates is known to count it as one.
	Batch bool
	// Transaction is the name of the one that the send is part of. Then the outcome is that of the
	// transaction: OK, with the offset of the record, if it was committed, Failed if it was aborted.
	Transaction string
}

// Read asks for records from a position on.
type Read struct {
	Partition Partition
	Position  int64
	// Current tells that the answer is of the leader, and as new as the call. A
	// replica that lags may answer others.
	Current bool
}

// Seek says where the client reads next, because somebody told it to; None: that
// its next Read may be anywhere, as after a rebalance.
type Seek struct {
	Partition Partition
	Position  int64
}

// EndOffset asks the leader for the offset after the last readable record.
type EndOffset struct{ Partition Partition }

// HighWatermark asks a node up to where it knows a partition. Node is a life of it.
type HighWatermark struct {
	Partition Partition
	Node      string
}

// CreateTopic asks a node to make a topic of a name. Number is another one each time.
type CreateTopic struct {
	Name   string
	Number int64
	Node   string // a life of it
}

// DeleteTopic asks a node to delete the topic of a name.
type DeleteTopic struct{ Name, Node string }

// LookUp asks a node which topic of a name it knows.
type LookUp struct{ Name, Node string }

// Trim asks to remove the records before an offset.
type Trim struct {
	Partition Partition
	Before    int64
}

// Commit stores a group's offset of a partition.
type Commit struct {
	Group      string
	Partition  Partition
	Member     string
	Generation int64 // None: not known
	Offset     int64
}

// Committed asks for a group's offset of a partition.
type Committed struct {
	Group     string
	Partition Partition
}

// Own says that a member of a group was given a partition.
type Own struct {
	Group      string
	Partition  Partition
	Member     string
	Generation int64 // None: not known
	// Described tells that it is not the member that says so but the group's coordinator, who
	// may know it by another name. It may have been so before: commits are not judged by it.
	Described bool
}

// Admin asks for a change of topics or nodes.
type Admin struct{ What string }

// Fault says that something was broken.
type Fault struct{ What string }

// Heal says that all is whole again, and within which time calls have to succeed.
type Heal struct{ Within time.Duration }

// Drained says that some clients have together read all there is, of a topic or of all.
type Drained struct {
	Readers []string
	Topic   string // empty for all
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

// quoted returns a few of values.
func quoted(values []string) string {
	if len(values) <= 4 {
		return fmt.Sprintf("%q", values)
	}
	return fmt.Sprintf("%d values, %q to %q,", len(values), values[0], values[len(values)-1])
}
