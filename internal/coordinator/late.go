package coordinator

import (
	"cmp"
	"errors"
	"fmt"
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

// ErrLate says that a request may have been sent before another one that was carried out. It
// changed nothing.
var ErrLate = errors.New("the request may have been sent before one that was carried out")

// Origin says where a request came from. The zero value is for one whose caller waits in this
// process: it is never late.
type Origin struct {
	// Client tells clients apart that are no members.
	Client string
	base.Arrival
}

// LateError is why a request is refused that may be late. It unwraps to ErrLate.
type LateError struct {
	Group  string
	Origin Origin
	// Since is the time at which the connection had to be confirmed open.
	Since time.Time
}

// Error names the group and how old the confirmation of the connection is.
func (e *LateError) Error() string {
	return fmt.Sprintf("group %q: %v: the connection was last confirmed open %v before it", e.Group, ErrLate, e.Since.Sub(e.Origin.Confirmed))
}

// Unwrap returns ErrLate.
func (e *LateError) Unwrap() error { return ErrLate }

// committer is who committed an offset, and over which connection. It is not durable, and
// shared by the offsets of a request.
type committer struct {
	name    string
	arrival base.Arrival
}

// committer returns who sends a request: the member, if it is from one.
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

// checkOrder rejects a commit that may be late and replaces a committed offset, or a pending one of
// the same transaction. A commit of the same offset is no exception: it would make its connection the
// current one for the late commits behind it. g may be nil.
func (t *tx) checkOrder(g *group, by *committer, req *CommitRequest) error {
	if g == nil || by == nil {
		return nil
	}
	for i := range req.Offsets {
		k := offsetKey{req.Offsets[i].Topic, req.Offsets[i].Partition}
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
