package coordinator

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// A request can arrive late: it waits in the socket of a stopped process, or the network delivers
// it, after its client has abandoned it and committed again. The coordinator therefore rejects a
// request that replaces or removes a committed offset if the client may have abandoned it (see
// base.Arrival) before
//
//   - this node became the coordinator or reloaded the partition: earlier commits are of unknown origin;
//   - the same client last committed the offset over another connection.
//
// The listener then checks whether the client still has the connection open, and if so submits the
// request again with a newer Arrival.
//
// An open connection is not enough to move back or remove an offset that was committed before this node
// became the coordinator. If such a request may be older than that, it fails with ErrNotAvailable, which
// clients retry after any change of coordinator.

// ErrLate means that a request may have been sent before another request that has already been
// applied. The late request changed nothing.
var ErrLate = errors.New("the request may be older than one already applied")

// Origin identifies the source of a request. The zero value is an in-process caller, whose requests
// are never late.
type Origin struct {
	// Client identifies a client that is not a group member.
	Client string
	// Node is set if the client is another node, which forwards a call of the Go API.
	Node bool
	base.Arrival
}

// LateError rejects a request that may be late. It unwraps to ErrLate.
type LateError struct {
	Group  string
	Origin Origin
	// Since is the earliest acceptable time for the confirmation that the connection is open.
	Since time.Time
}

// Error returns the group and the age of the connection's confirmation.
func (e *LateError) Error() string {
	return fmt.Sprintf("group %q: %v: the connection was last confirmed open %v earlier", e.Group, ErrLate, e.Since.Sub(e.Origin.Confirmed))
}

// Unwrap returns ErrLate.
func (e *LateError) Unwrap() error { return ErrLate }

// committer identifies the client and connection that committed an offset. It is shared by all
// offsets of a request and is not durable.
type committer struct {
	name    string
	arrival base.Arrival
}

// committer identifies the sender of a request, by member id if there is one. It returns nil for an
// in-process caller.
func (o Origin) committer(member string) *committer {
	if o.Local() {
		return nil
	}
	return &committer{name: cmp.Or(member, o.Client), arrival: o.Arrival}
}

// checkOrigin rejects a request that may have been abandoned before this node coordinated the group.
// undoes is whether the request moves back or removes an inherited offset.
func (t *tx) checkOrigin(group string, o Origin, undoes bool) error {
	switch {
	case o.MayBeAbandonedBy(t.since):
		return &LateError{Group: group, Origin: o, Since: t.since}
	case undoes && o.MayBeSentBefore(t.since):
		return fmt.Errorf("group %q: %w: %w", group, ErrNotAvailable, base.ErrUnordered)
	}
	return nil
}

// inherited reports whether the offset was committed before the partition was loaded.
func (v *offsetValue) inherited() bool { return v.by == nil && !v.local }

// hasInherited reports whether any committed offset of the group is inherited. g may be nil.
func (g *group) hasInherited() bool {
	if g != nil {
		for _, v := range g.offsets {
			if v.inherited() {
				return true
			}
		}
	}
	return false
}

// checkOrder rejects a commit that may be late and replaces a committed offset, or a pending offset
// of the same transaction. This includes a commit of the same offset, which would make its
// connection the current one for the late commits behind it. g may be nil.
func (t *tx) checkOrder(g *group, by *committer, req *CommitRequest) error {
	if g == nil || by == nil {
		return nil
	}
	for i := range req.Offsets {
		k := base.TopicPartition{Topic: req.Offsets[i].Topic, Partition: req.Offsets[i].Partition}
		v := g.offsets[k]
		if req.Producer != nil {
			v = g.pending[k][req.Producer.ID]
		}
		if v == nil {
			continue
		}
		if err := t.checkOrigin(g.id, req.Origin, v.inherited() && int64(req.Offsets[i].Offset) < v.offset); err != nil {
			return err
		}
		if v.by != nil && v.by.name == by.name && by.arrival.MayPrecede(v.by.arrival) {
			return &LateError{Group: g.id, Origin: req.Origin, Since: v.by.arrival.Received}
		}
	}
	return nil
}

// commitOrder orders the commits of a dialed Log's member, which connections cannot do. The member commits through
// node 1, which is cut off from the coordinator. It moves to node 2 and commits a higher offset. When the network heals,
// node 1 delivers the first commit, perhaps over a new connection.
type commitOrder struct {
	member   string
	sequence uint64
}

// order returns the zero value for a request without a Sequence.
func (r *CommitRequest) order() commitOrder {
	if r.Member == "" || r.Sequence == 0 {
		return commitOrder{}
	}
	return commitOrder{r.Member, r.Sequence}
}

// follows reports whether the same member has sent o after other.
func (o commitOrder) follows(other commitOrder) bool {
	return o.member == other.member && o.sequence > other.sequence
}

// isOvertaken reports whether the offset of k is from a commit that the member sent after req. While the outcome of such
// a commit is open, req must be retried: its record would be the newer one, and would replace that commit's. g may be nil.
func (t *tx) isOvertaken(g *group, k base.TopicPartition, req *CommitRequest) (bool, error) {
	arrived := req.order()
	if g == nil || arrived.sequence == 0 {
		return false, nil
	}
	if v := g.offsets[k]; v != nil && v.order.follows(arrived) {
		return true, nil
	}
	open := slices.ContainsFunc(t.held, func(h *heldBatch) bool { return h.order.follows(arrived) })
	for _, v := range g.pending[k] {
		open = open || v.order.follows(arrived)
	}
	if open {
		return false, fmt.Errorf("group %q: %w: a later commit of member %q is in progress", g.id, ErrNotAvailable, req.Member)
	}
	return false, nil
}
