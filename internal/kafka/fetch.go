package kafka

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/wire"
)

const (
	// fetchWaitMax caps the client's maximum wait for a Fetch.
	fetchWaitMax = 5 * time.Minute
	// downloadWait is how long a Fetch or ShareFetch that has no records to return waits for a download from tiered
	// storage, even if the client's maximum wait is shorter (Kafka's remote.fetch.max.wait.ms).
	downloadWait = 2 * time.Second
	// relocateInterval is how often a waiting Fetch checks that this node still serves its partitions. A replica
	// that has lost its leader receives nothing that would wake the Fetch.
	relocateInterval = 5 * time.Second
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

	replica   kafkatype.Replica // replica to read from, or nil
	follows   bool              // the replica is a follower
	ahead     bool              // from is past the replica's end, but the leader may have it
	confirmed bool              // this node leads and has passed a read barrier
	watched   kafkatype.Replica
	code      kafkatype.Code
	moved     kafkatype.Location // current leader, for NotLeaderOrFollower and similar codes
	preferred int32              // preferred read replica, or NoNode
	fetch     storetype.Fetch
	failed    error // read error
	// remoteFailed reports that code is about tiered storage, which does not end the wait.
	remoteFailed bool
	silent       bool // unchanged in the fetch session, so omitted from the response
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
	// downloading is true if the last read left out a partition whose records are being downloaded.
	downloading bool
}

// fetch serves a Fetch request, waiting until enough data is available.
func (c *conn) fetch(r *request, req *kmsg.FetchRequest) error {
	session, incremental, code := c.server.sessions.begin(c, req)
	if code != kafkatype.None {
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
		return c.send(r, &response{build: func() net.Buffers { return encodeFetch(c, r, kafkatype.None, id, nil) }})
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
	committed := req.IsolationLevel == isolationCommitted
	raw := !committed && wire.IsRawFetch(req)
	for i := range f.parts {
		f.parts[i].fetch.Committed, f.parts[i].fetch.Raw = committed, raw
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
	f.reportGaps()
	if len(f.parts) == 1 && wire.IsLookup(req) {
		c.keepFirstRecord(&f.parts[0])
	}
	c.endFetch(r, f.parts)
	c.fetchedFromDisk = f.leasedBytes()
	if session != nil {
		session.recordResponse(f.parts, incremental)
	}
	bad := slices.ContainsFunc(f.parts, func(one fetched) bool { return one.code != kafkatype.None })
	return c.send(r, &response{build: func() net.Buffers { return encodeFetch(c, r, kafkatype.None, id, f.parts) }, held: held, done: f.release, failed: bad})
}

// await reads until there are minBytes, a result must be returned immediately, or wait has elapsed.
// Rather than return nothing where a local partition would return records, it waits up to downloadWait for a download.
// It returns the bytes that it holds of the response budget.
func (f *fetcher) await(minBytes int, wait time.Duration) (held int64, err error) {
	c := f.conn
	var wake chan struct{}
	var expired, downloadExpired, relocate <-chan time.Time
	mayAwaitDownload := true
	defer func() { f.unwatch(wake) }()
	need := int64(f.limit) / 3 * 4 // a pooled buffer is up to a third larger than its content
	for {
		// Disk reads allocate, so reserve the memory first.
		held, err = c.acquire(c.responses, need)
		if err != nil {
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
		awaitsDownload := total == 0 && f.downloading && mayAwaitDownload
		hasEnough := total >= minBytes || total > 0 && f.hasBacklog()
		if urgent || hasEnough && !awaitsDownload {
			return held, nil
		}
		if wait == 0 && !awaitsDownload {
			f.rejectAhead()
			return held, nil
		}
		f.discard() // reread when data arrives or the wait ends
		c.responses.release(held)
		if awaitsDownload && downloadExpired == nil {
			timer := c.server.backend.Clock().NewTimer(downloadWait)
			defer timer.Stop()
			downloadExpired = timer.C()
		}
		if wake == nil {
			timer := c.server.backend.Clock().NewTimer(wait)
			defer timer.Stop()
			expired = timer.C()
			if wait > relocateInterval {
				relocate = time.Tick(relocateInterval)
			}
			wake = make(chan struct{}, 1)
			f.watch(wake)
			continue // check again now that the watches are registered
		}
		select {
		case <-wake:
			f.authorize()
			f.watch(wake)
		case <-relocate:
			f.authorize()
			f.watch(wake)
		case <-expired:
			f.authorize()
			wait = 0
		case <-downloadExpired:
			f.authorize()
			mayAwaitDownload = false
		case <-c.ctx.Done():
			return 0, c.ctx.Err()
		}
		c.resumeUse()
	}
}

// gapReporter is a Backend that logs which groups have missed the records below a log start offset.
type gapReporter interface {
	ReportGaps(ctx context.Context, tp base.TopicPartition, logStart base.Offset)
}

// reportGaps lets the backend find the groups whose next records were deleted, before the response resets their clients.
func (f *fetcher) reportGaps() {
	for i := range f.parts {
		one := &f.parts[i]
		if one.code != kafkatype.OffsetOutOfRange || one.replica == nil {
			continue
		}
		if r, ok := f.conn.server.backend.(gapReporter); ok {
			r.ReportGaps(f.conn.ctx, base.TopicPartition{Topic: one.topic.Name(), Partition: one.number}, one.replica.LogStart())
		}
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
		one.watched = one.replica
		if one.watched != nil {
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
	var replicas []kafkatype.Replica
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
			one.replica, one.code, one.moved = nil, kafkatype.NotLeaderOrFollower, kafkatype.Location{Leader: kafkatype.NoNode}
		}
	}
	return true
}

// confirmMax bounds how long a Fetch waits for a quorum to confirm leadership.
const confirmMax = 5 * time.Second

// rejectAhead sends the client to the leader for offsets that a follower does not have. Only the leader knows whether such
// an offset exists, and sarama stops consuming after OFFSET_OUT_OF_RANGE from any replica.
//
// The Java client and sarama leave a follower after NOT_LEADER_OR_FOLLOWER. franz-go and librdkafka stay, unless
// the response also names another replica to read from.
func (f *fetcher) rejectAhead() {
	for i := range f.parts {
		if one := &f.parts[i]; one.ahead {
			one.code, one.preferred = kafkatype.NotLeaderOrFollower, one.moved.Leader
		}
	}
}

// wantedParts returns the partitions of a request in order. For a duplicated partition the last
// entry wins; otherwise a small request could trigger any number of reads and watches.
func wantedParts(req *kmsg.FetchRequest) []fetched {
	type place struct {
		topic     topicKey
		partition int32
	}
	n := 0
	for i := range req.Topics {
		n += len(req.Topics[i].Partitions)
	}
	parts, known := make([]fetched, 0, n), make(map[place]int, n)
	for i := range req.Topics {
		t := &req.Topics[i]
		key := topicKey{name: t.Topic}
		if req.Version >= fetchVersionIDs {
			key = topicKey{id: t.TopicID}
		}
		for j := range t.Partitions {
			p := &t.Partitions[j]
			at, again := known[place{key, p.Partition}]
			if !again {
				at = len(parts)
				known[place{key, p.Partition}] = at
				parts = append(parts, fetched{})
			}
			parts[at] = fetched{key: key, number: p.Partition, from: base.Offset(p.FetchOffset),
				maxBytes: int(p.PartitionMaxBytes), epoch: p.CurrentLeaderEpoch, preferred: kafkatype.NoNode}
		}
	}
	return parts
}

// nearNodes returns the nodes in a rack, or nil if the rack is empty or contains this node.
func (c *conn) nearNodes(rack string) (near map[int32]struct{}) {
	if rack == "" {
		return nil
	}
	cluster := c.server.backend.Cluster()
	for i := range cluster.Nodes {
		n := &cluster.Nodes[i]
		switch {
		case n.Rack != rack:
		case n.ID == c.server.self:
			return nil
		default:
			if near == nil {
				near = make(map[int32]struct{})
			}
			near[n.ID] = struct{}{}
		}
	}
	return near
}

// resolve looks up the topics and locates the partitions.
func (f *fetcher) resolve() {
	b := f.conn.server.backend
	var topic Topic
	for i := range f.parts {
		one := &f.parts[i]
		byID := f.version >= fetchVersionIDs
		if i == 0 || f.parts[i-1].key != one.key {
			if byID {
				topic = b.TopicByID(one.key.id)
			} else {
				topic = b.Topic(one.key.name)
			}
		}
		switch {
		case topic == nil && byID:
			one.code, one.missing = kafkatype.UnknownTopicID, true
		case topic == nil:
			one.code, one.missing = kafkatype.UnknownTopicOrPartition, true
		default:
			one.topic = topic
			f.locate(one)
			one.missing = one.code == kafkatype.UnknownTopicOrPartition
		}
	}
}

// locate selects the replica to read a partition from. It runs after every wakeup, because
// leadership can move.
func (f *fetcher) locate(one *fetched) {
	if one.topic == nil {
		return
	}
	one.replica, one.follows, one.preferred, one.code = nil, false, kafkatype.NoNode, kafkatype.None
	at, err := one.topic.Locate(one.number)
	if err == nil {
		err = checkEpoch(at.Epoch, one.epoch)
	}
	leads := at.Leader == f.conn.server.self
	switch {
	case err == nil && leads && at.Replica != nil:
		if one.within(at.Replica) {
			one.preferred = f.prefer(one.number, at.InSync)
		}
		if one.preferred == kafkatype.NoNode {
			one.replica = at.Replica
		}
	case err == nil && !leads && at.Replica != nil && f.version >= fetchVersionFollower:
		one.replica, one.follows, one.moved = at.Replica, true, at
	case err == nil:
		err = notLeader(&at)
	}
	if err != nil {
		one.code, one.moved = f.conn.code(err), at
	}
}

// within reports whether the fetch offset is in the range of the leader's replica. If not, the
// leader must return the error itself: after an error from a follower, clients ask the leader and
// would be redirected again.
func (one *fetched) within(r kafkatype.Replica) bool {
	return one.from >= r.LogStart() && one.from <= r.HighWatermark()
}

// prefer picks an in-sync replica in the client's rack, spreading the load by partition. It returns
// NoNode if there is none.
func (f *fetcher) prefer(partition int32, inSync func() []int32) int32 {
	if f.near == nil || inSync == nil {
		return kafkatype.NoNode
	}
	n, nodes := 0, inSync()
	for _, id := range nodes {
		if _, ok := f.near[id]; ok {
			n++
		}
	}
	if n == 0 {
		return kafkatype.NoNode
	}
	n = int(partition) % n
	for _, id := range nodes {
		if _, ok := f.near[id]; ok {
			if n == 0 {
				return id
			}
			n--
		}
	}
	return kafkatype.NoNode
}

// readAuthz is the decision whether a client may read a topic. A fetch session caches it while the
// authzState is unchanged.
type readAuthz struct {
	state  *authzState // nil if not yet decided
	denied bool
}

// authorize checks Read permission on the topics whose decision is missing or stale. A waiting
// Fetch calls it again before returning newly arrived records.
func (f *fetcher) authorize() {
	c := f.conn
	if c.server.opts.Access == nil {
		return
	}
	now := c.currentAuthz()
	if now == f.authz {
		return
	}
	f.authz = now
	var asked []int // index of the first part of each topic
	for i := range f.parts {
		one := &f.parts[i]
		if one.authz.state != now && one.name() != "" && (i == 0 || f.parts[i-1].key != one.key) {
			asked = append(asked, i)
		}
	}
	denied := c.authorizeEach(c.ctx, len(asked), func(j int) access.Action {
		return access.OnTopic(kmsg.ACLOperationRead, f.parts[asked[j]].name())
	})
	for j, i := range asked {
		f.parts[i].authz = readAuthz{now, denied.of(j) != nil}
	}
	for i := range f.parts {
		one := &f.parts[i]
		if one.name() == "" {
			continue // unknown topic ID
		}
		if i > 0 && f.parts[i-1].key == one.key {
			one.authz = f.parts[i-1].authz
		}
		if one.authz.denied {
			one.topic, one.replica, one.preferred = nil, nil, kafkatype.NoNode
			one.code, one.missing = kafkatype.TopicAuthorizationFailed, true
		}
	}
}

// name returns the topic's name, or "" for an unknown ID. The name of an unknown topic aliases the
// request frame.
func (one *fetched) name() string {
	if one.topic != nil {
		return one.topic.Name()
	}
	return one.key.name
}
