package kafka

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
)

const (
	// fetchWaitMax caps the client's maximum wait for a Fetch.
	fetchWaitMax = 5 * time.Minute
	// fetchVersionFollower is the first version that supports fetching from followers (KIP-392).
	fetchVersionFollower = 11
	// fetchVersionEndpoints is the first version that returns leader endpoints (KIP-951).
	fetchVersionEndpoints = 16
	// isolationCommitted is isolation.level=read_committed.
	isolationCommitted = 1
)

// fetched is the state and result of one partition in a Fetch.
type fetched struct {
	key      topicKey
	topic    Topic // nil if code is set for the topic
	authz    readAuthz
	number   int32
	from     base.Offset
	maxBytes int
	epoch    int32 // the client's leader epoch, or noEpoch

	// missing is true if the topic or partition did not exist when the request arrived, or the
	// client is not authorized to read it. Such an error does not complete the Fetch early: the
	// client has usually seen it already and keeps retrying until it refreshes its metadata.
	missing bool

	replica   Replica // replica to read from, or nil
	follows   bool    // the replica is a follower
	ahead     bool    // from is past the replica's end, but the leader may have it
	confirmed bool    // this node leads and has passed a read barrier
	watched   Replica
	code      Code
	moved     Location // current leader, for NotLeaderOrFollower and similar codes
	preferred int32    // preferred read replica, or NoNode
	fetch     store.Fetch
	failed    error // read error
	silent    bool  // unchanged in the fetch session, so omitted from the response
}

// fetcher serves one Fetch.
type fetcher struct {
	conn    *conn
	version int16
	parts   []fetched
	limit   int     // in bytes; only the first batch may exceed it
	leases  []lease // buffers for batches read from disk, one lease per concurrent reader
	// near holds the nodes in the client's rack, unless this node is in that rack (KIP-392).
	near map[int32]struct{}
	// authz is the state that all parts were authorized against; nil without Options.Access.
	authz *authzState
}

// fetch serves a Fetch request, waiting until enough data is available.
func (c *conn) fetch(r *request, req *kmsg.FetchRequest) error {
	session, incremental, code := c.server.sessions.begin(c, req)
	if code != None {
		return c.send(r, &response{failed: true, build: func() net.Buffers { return encodeFetch(c, r, code, 0, nil) }})
	}
	id := int32(0)
	if session != nil {
		defer c.server.sessions.end(session)
		id = session.id
	}
	limit := c.fetchable(c.server.limits.FetchBytes)
	if limit == 0 {
		c.endUse(r)
		return c.send(r, &response{build: func() net.Buffers { return encodeFetch(c, r, None, id, nil) }})
	}
	f := &fetcher{conn: c, version: req.Version, limit: limit, near: c.nearNodes(req.Rack)}
	f.leases = make([]lease, c.readers())
	for i := range f.leases {
		f.leases[i].from = &c.server.memory
	}
	if req.MaxBytes >= 0 {
		f.limit = min(f.limit, int(req.MaxBytes))
	}
	if incremental {
		f.parts = session.wanted()
	} else {
		f.parts = wantedParts(req)
	}
	for i := range f.parts {
		f.parts[i].fetch.Committed = req.IsolationLevel == isolationCommitted
	}
	f.resolve()
	f.authorize()
	wait := min(max(time.Duration(req.MaxWaitMillis)*time.Millisecond, 0), fetchWaitMax)
	if !slices.ContainsFunc(f.parts, func(one fetched) bool { return !one.missing }) {
		wait = 0 // no data can arrive; clients close their session this way and await the response before disconnecting
	}
	held, err := f.await(min(int(req.MinBytes), f.limit), wait)
	if err != nil {
		f.release()
		return err
	}
	c.endFetch(r, f.parts)
	c.fetchedFromDisk = f.leasedBytes()
	if session != nil {
		session.recordResponse(f.parts, incremental)
	}
	bad := slices.ContainsFunc(f.parts, func(one fetched) bool { return one.code != None })
	return c.send(r, &response{build: func() net.Buffers { return encodeFetch(c, r, None, id, f.parts) }, held: held, done: f.release, failed: bad})
}

// await reads until there are minBytes, a result must be returned immediately, or wait has elapsed.
// It returns the bytes that it holds of the response budget.
func (f *fetcher) await(minBytes int, wait time.Duration) (held int64, err error) {
	c := f.conn
	var timer base.Timer
	var wake chan struct{}
	defer func() { f.unwatch(wake) }()
	need := int64(f.limit) / 3 * 4 // a pooled buffer is up to a third larger than its content
	for {
		// Disk reads allocate, so reserve the memory first.
		if held, err = c.acquire(c.responses, need); err != nil {
			return 0, err
		}
		total, urgent := f.readAll()
		if f.confirm() {
			c.responses.release(held)
			continue
		}
		// An oversized first batch is returned whole and needs more than was reserved. A batch
		// larger than the entire budget is served once it has the budget to itself.
		takes := int64(max(total, f.leasedBytes()))
		if more := min(takes-need, c.responses.addr.total-held); more > 0 {
			if !c.responses.try(more) { // waiting while holding memory could deadlock
				f.discard()
				c.responses.release(held)
				need = takes
				continue
			}
			held += more
		}
		c.responses.release(max(0, held-takes))
		held = min(held, takes)
		if urgent || total >= minBytes {
			return held, nil
		}
		if wait == 0 {
			f.rejectAhead()
			return held, nil
		}
		f.discard() // reread when data arrives or the wait ends
		c.responses.release(held)
		if timer == nil {
			timer = c.server.backend.Clock().NewTimer(wait)
			defer timer.Stop()
			wake = make(chan struct{}, 1)
			f.watch(wake)
			continue // check again now that the watches are registered
		}
		select {
		case <-wake:
			f.authorize()
			f.watch(wake)
		case <-timer.C():
			f.authorize()
			wait = 0
		case <-c.ctx.Done():
			return 0, c.ctx.Err()
		}
		c.resumeUse()
	}
}

// watch subscribes wake to changes of the current replicas.
func (f *fetcher) watch(wake chan struct{}) {
	for i := range f.parts {
		one := &f.parts[i]
		f.locate(one)
		if one.watched == one.replica {
			continue
		}
		if one.watched != nil {
			one.watched.Unwatch(wake)
		}
		if one.watched = one.replica; one.watched != nil {
			one.watched.Watch(wake)
		}
	}
}

func (f *fetcher) unwatch(wake chan struct{}) {
	for i := range f.parts {
		if r := f.parts[i].watched; r != nil {
			r.Unwatch(wake)
		}
	}
}

// confirm runs a read barrier for partitions that this node leads and whose fetch offset is past
// their end: a newly elected leader may not have applied records that its predecessor already
// served. It reports whether it ran a barrier, in which case the caller must reread the partitions.
func (f *fetcher) confirm() bool {
	var replicas []Replica
	var of []*fetched
	for i := range f.parts {
		if one := &f.parts[i]; one.ahead && !one.follows {
			replicas, of = append(replicas, one.replica), append(of, one)
		}
	}
	if len(of) == 0 {
		return false
	}
	ctx, cancel := context.WithTimeout(f.conn.ctx, confirmMax)
	defer cancel()
	errs := f.conn.server.backend.ReadBarrier(ctx, replicas)
	for i, one := range of {
		one.confirmed = true
		if errs != nil && errs[i] != nil { // leadership is lost or uncertain
			one.replica, one.code, one.moved = nil, NotLeaderOrFollower, Location{Leader: NoNode}
		}
	}
	return true
}

// confirmMax bounds how long a Fetch waits for a quorum to confirm leadership.
const confirmMax = 5 * time.Second

// rejectAhead returns OFFSET_OUT_OF_RANGE for offsets that a follower does not have yet. The client
// then asks the leader, which knows whether the offset exists.
func (f *fetcher) rejectAhead() {
	for i := range f.parts {
		if f.parts[i].ahead {
			f.parts[i].code = OffsetOutOfRange
		}
	}
}
