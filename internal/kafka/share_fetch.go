package kafka

import (
	"cmp"
	"context"
	"math"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire"
)

const (
	// shareFetchBytesMax limits the records of a ShareFetch. That much memory stays reserved during an
	// fsync, so a higher limit would let fewer members share one.
	shareFetchBytesMax = 4 << 20
	// shareReserveBytesMin is the least memory that is reserved, because even the lowest limit admits a record.
	shareReserveBytesMin = 1 << 20
	// shareQuotaBytesMin is the least that one of several partitions may acquire. A larger record waits
	// until its partition has the whole response.
	shareQuotaBytesMin = 256 << 10
	// shareEntryBytes is at least the size of a topic, or of a partition without a result, in a response.
	shareEntryBytes = 22
	// shareEntriesBytesMax is how far those entries may exceed MaxBytes. librdkafka allows 512 bytes for them and the header.
	shareEntriesBytesMax = 400
	// leaderlessWaitMax limits the wait of a ShareFetch for a partition without a known leader, which no
	// election ends.
	leaderlessWaitMax = 500 * time.Millisecond
)

// shareFetch applies a share group member's acknowledgements, and acquires records for it.
func shareFetch(ctx context.Context, c *conn, req *kmsg.ShareFetchRequest) kmsg.Response {
	poll := &longPoll{conn: c, duration: min(time.Duration(req.MaxWaitMillis)*time.Millisecond, fetchWaitMax)}
	defer poll.stop()
	resp, err := c.shareFetch(ctx, req, poll)
	if err != nil {
		resp = kmsg.NewPtrShareFetchResponse()
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		if kafkatype.Code(resp.ErrorCode) == kafkatype.ShareSessionLimitReached {
			poll.wait(nil, nil) // the Java client retries at once
		}
	}
	return resp
}

func (c *conn) shareFetch(ctx context.Context, req *kmsg.ShareFetchRequest, poll *longPoll) (*kmsg.ShareFetchResponse, error) {
	s, err := newShareCall(ctx, c, req.GroupID, req.MemberID)
	if err != nil {
		return nil, err
	}
	epoch := req.ShareSessionEpoch
	if req.IsRenewAck && req.MaxBytes|req.MinBytes|req.MaxRecords|req.MaxWaitMillis != 0 {
		return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "with IsRenewAck, MaxBytes, MinBytes, MaxRecords and MaxWaitMs must be 0")
	}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			if epoch == sessionEpochFirst && len(p.AcknowledgementBatches) > 0 {
				return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "the first request of a share session must have no acknowledgements")
			}
			s.name(sharePlace{t.TopicID, p.Partition}, p.AcknowledgementBatches)
		}
	}
	if err := s.open(epoch); err != nil {
		return nil, err
	}
	defer s.close(epoch)
	s.prepare(ctx, s.parts, req.IsRenewAck)
	for _, p := range s.parts {
		code, _ := s.describe(p.err)
		p.rejected = slices.Contains([]kafkatype.Code{kafkatype.UnknownTopicID, kafkatype.UnknownTopicOrPartition, kafkatype.TopicAuthorizationFailed}, kafkatype.Code(code))
	}
	if epoch != sessionEpochNone {
		if err := s.session.update(c, s.parts, req.ForgottenTopicsData, epoch == sessionEpochFirst); err != nil {
			return nil, err
		}
	}
	f := shareFetcher{shareCall: s, records: int(req.MaxRecords)}
	if epoch != sessionEpochNone && req.MaxRecords > 0 && !f.defers(req) {
		f.bytes = c.fetchable(min(max(int(req.MaxBytes), 1), c.server.limits.FetchBytes, shareFetchBytesMax))
	}
	if f.bytes > 0 {
		named := len(s.parts)
		f.addFetched()
		s.prepare(ctx, s.parts[named:], false)
	}
	if err := f.await(ctx, poll); err != nil {
		c.close(c.reason(err))
		return nil, err
	}
	return f.response(), nil
}

// shareFetcher serves one ShareFetch.
type shareFetcher struct {
	*shareCall
	records, bytes int          // limits
	fetched        []*sharePart // parallel to shareSession.fetched; empty if the request only acknowledges
}

// defers reports whether the records must wait for the next request, because the entries of the named partitions could
// make the response too large for the client. It would disconnect, which costs a delivery attempt, and name them all again.
// No two requests in a row are deferred, so that a client that always names them still gets records.
func (f *shareFetcher) defers(req *kmsg.ShareFetchRequest) bool {
	entries := (len(req.Topics) + len(f.parts)) * shareEntryBytes
	f.session.deferred = !f.session.deferred && entries > shareEntriesBytesMax && int(req.MaxBytes) < shareFetchBytesMax+entries
	return f.session.deferred
}

// addFetched adds the partitions of the session.
func (f *shareFetcher) addFetched() {
	for _, known := range f.session.fetched {
		p := f.places[known.sharePlace]
		if p == nil {
			p = &sharePart{sharePartition: known}
			f.parts = append(f.parts, p)
		}
		f.fetched = append(f.fetched, p)
	}
}

// await sends the acknowledgements, and returns once it has a result or the poll has ended. It does not
// wait for MinBytes, because the locks of the first records are already running out.
func (f *shareFetcher) await(ctx context.Context, poll *longPoll) error {
	c := f.conn
	for asked := 0; ; {
		n, held := f.divide(), int64(0)
		if n > 0 {
			var err error
			held, err = c.acquire(c.responses, int64(max(f.bytes, shareReserveBytesMin)))
			if err != nil {
				return err
			}
		}
		f.exchange(ctx)
		if len(f.fetched) == 0 || slices.ContainsFunc(f.parts, f.isUrgent) {
			c.reserved = held
			return nil
		}
		c.responses.release(held)
		asked += n
		if n > 0 && asked < len(f.fetched) {
			continue // even without a wait, every partition gets its chance
		} else if n > 0 {
			base.Signal(f.session.wake) // others may be ready
		}
		if slices.ContainsFunc(f.parts, f.isLeaderless) {
			poll.shorten(leaderlessWaitMax)
		} else if slices.ContainsFunc(f.parts, func(p *sharePart) bool { return p.downloading }) {
			poll.extend(downloadWait)
		}
		if !poll.wait(f.session.wake, f.use.superseded) {
			return nil
		}
		if f.authz != nil && f.authz != c.currentAuthz() {
			f.authz = c.authz
			if f.authorizeGroup(ctx) != nil {
				return nil // the next request gets the error
			}
			f.authorizeTopics(ctx, f.parts)
		}
		f.locate(f.parts)
	}
}

// isUrgent reports whether a partition's result ends the wait. Clients repeat a failed request at once, so
// an error does not if the client has already seen it, or has no other leader to ask.
func (f *shareFetcher) isUrgent(p *sharePart) bool {
	if p.err == nil {
		return len(p.deliveries) > 0
	}
	if code, _ := f.describe(p.err); kafkatype.Code(code) != kafkatype.NotLeaderOrFollower {
		return kafkatype.Code(code) != p.code
	}
	return !f.isLeaderless(p)
}

// isLeaderless reports whether the response sends the client away from a partition without naming a leader.
func (f *shareFetcher) isLeaderless(p *sharePart) bool {
	if p.err == nil {
		return false
	}
	code, _ := f.describe(p.err)
	leader, _ := f.leader(p, code, make(map[int32]struct{}))
	return kafkatype.Code(code) == kafkatype.NotLeaderOrFollower && leader == kafkatype.NoNode
}

// divide divides the limits among the next partitions that may have records, and returns their number.
// A suspect is the only record of its response, so that it takes no other with it.
func (f *shareFetcher) divide() int {
	var chosen []*sharePart
	first, most := f.session.next, min(f.records, max(f.bytes/shareQuotaBytesMin, 1))
	for i := 0; i < len(f.fetched) && len(chosen) < most; i++ {
		at := (first + i) % len(f.fetched)
		p := f.fetched[at]
		if p.err != nil || !p.ready.Load() {
			continue
		}
		if p.alone {
			most = 1
			if len(chosen) > 0 {
				break
			}
		}
		chosen, f.session.next = append(chosen, p), at+1
	}
	n := len(chosen)
	for i, p := range chosen {
		p.quota = queue.Request{MaxRecords: (f.records + i) / n, MaxBytes: f.bytes / n, Strict: true, AnyFirst: n == 1, Suspect: n == 1, Alone: true}
	}
	return n
}

// response returns the partitions that the request has named, and those with a result. It charges the
// records to the client's quota.
func (f *shareFetcher) response() *kmsg.ShareFetchResponse {
	resp := kmsg.NewPtrShareFetchResponse()
	resp.AcquisitionLockTimeoutMillis = f.lockMillis
	var included []*sharePart
	for _, p := range f.parts {
		p.code = kafkatype.None
		if p.named || p.err != nil || len(p.deliveries) > 0 {
			included = append(included, p)
		}
	}
	leaders, bytes := make(map[int32]struct{}), 0
	for _, parts := range byTopic(included) {
		t := kmsg.ShareFetchResponseTopic{TopicID: parts[0].topicID}
		for _, p := range parts {
			o := kmsg.ShareFetchResponseTopicPartition{Partition: p.number, Records: []byte{}}
			if len(p.deliveries) > 0 {
				o.Records, o.AcquiredRecords, p.err = encodeDeliveries(p.deliveries, p.topic.Rules().Limits.LogAppendTime, &f.conn.records)
				clear(p.deliveries) // they would keep their records in memory
				f.conn.server.deliveries.Put(new(p.deliveries))
				p.deliveries = nil
			}
			o.ErrorCode, o.ErrorMessage = f.describe(p.err)
			o.AcknowledgeErrorCode, o.AcknowledgeErrorMessage = f.describe(p.ackErr)
			o.CurrentLeader.LeaderID, o.CurrentLeader.LeaderEpoch = f.leader(p, cmp.Or(o.ErrorCode, o.AcknowledgeErrorCode), leaders)
			p.code, bytes = kafkatype.Code(o.ErrorCode), bytes+len(o.Records)
			t.Partitions = append(t.Partitions, o)
		}
		resp.Topics = append(resp.Topics, t)
	}
	for _, n := range f.conn.endpoints(leaders) {
		resp.NodeEndpoints = append(resp.NodeEndpoints, kmsg.ShareFetchResponseNodeEndpoint{NodeID: n.ID, Host: n.Host, Port: n.Port, Rack: wire.Nullable(n.Rack)})
	}
	f.conn.charge(access.ConsumerBytes, float64(bytes), maxWait)
	return resp
}

// longPoll is the wait of a ShareFetch. It also ends when the client sends another request or
// disconnects, so that no record is acquired for a client that has left.
type longPoll struct {
	conn     *conn
	duration time.Duration

	// Set by the first wait.
	timer    base.Timer
	input    <-chan struct{}
	endWatch func() error
}

// wait reports whether wake was signaled before the poll ended or canceled was closed.
func (l *longPoll) wait(wake, canceled <-chan struct{}) bool {
	if l.duration <= 0 {
		return false
	}
	c := l.conn
	defer c.resumeUse()
	if l.timer == nil {
		l.timer = c.server.backend.Clock().NewTimer(l.duration)
		l.input, l.endWatch = c.watchInput()
	}
	select {
	case <-wake:
	case <-l.timer.C():
		return false
	case <-l.input:
	case <-canceled:
	}
	select {
	case <-l.input:
	case <-canceled:
	default:
		return true
	}
	return false
}

// shorten makes the poll end after at most d, unless its duration is no longer than that.
func (l *longPoll) shorten(d time.Duration) {
	if l.duration <= d {
		return
	}
	l.duration = d
	if l.timer != nil {
		l.timer.Reset(d)
	}
}

// extend makes the poll end after d, unless its duration is at least that.
func (l *longPoll) extend(d time.Duration) {
	if l.duration >= d {
		return
	}
	l.duration = d
	if l.timer != nil {
		l.timer.Reset(d)
	}
}

func (l *longPoll) stop() {
	if l.timer != nil {
		l.timer.Stop()
		_ = l.endWatch() // the next read fails too
	}
}

type acquiredRange = kmsg.ShareFetchResponseTopicPartitionAcquiredRecord

// encodeDeliveries sorts deliveries by offset, and returns them as uncompressed batches with the ranges
// of their offsets. Stored batches would not do: a client may get a small part of one, and a record that
// is delivered again may have left the log.
func encodeDeliveries(deliveries []queue.Delivery, logAppendTime bool, buffers *lease) (batches []byte, ranges []acquiredRange, err error) {
	size, sorted := recordbatch.HeaderSize, true
	for i := range deliveries {
		d := &deliveries[i]
		size += recordbatch.RecordSizeMax(d.Key, d.Value, nil) + len(d.RawHeaders)
		sorted = sorted && (i == 0 || deliveries[i-1].Offset < d.Offset)
	}
	if !sorted {
		slices.SortFunc(deliveries, func(a, b queue.Delivery) int { return cmp.Compare(a.Offset, b.Offset) })
	}
	if size < pooledBytesMin {
		batches = make([]byte, 0, size)
	} else {
		batches = buffers.alloc(size)[:0]
	}
	var b recordbatch.Builder
	for len(deliveries) > 0 {
		first := &deliveries[0]
		b.Reset(batches[len(batches):]) // builds in place, if the batch fits
		for ; len(deliveries) > 0; deliveries = deliveries[1:] {
			d := &deliveries[0]
			if d.LeaderEpoch != first.LeaderEpoch || d.Offset-first.Offset > math.MaxInt32 || logAppendTime && d.Timestamp != first.Timestamp {
				break
			}
			if err := b.AppendRecord(&d.Record.Record, int32(d.Offset-first.Offset)); err != nil {
				return []byte{}, nil, err
			}
			offset, count := int64(d.Offset), int16(min(d.Count, math.MaxInt16))
			if n := len(ranges) - 1; n >= 0 && ranges[n].LastOffset == offset-1 && ranges[n].DeliveryCount == count {
				ranges[n].LastOffset = offset
			} else {
				ranges = append(ranges, acquiredRange{FirstOffset: offset, LastOffset: offset, DeliveryCount: count})
			}
		}
		batch, err := b.Finish(recordbatch.FinishOptions{BaseOffset: first.Offset, LeaderEpoch: first.LeaderEpoch,
			ProducerID: recordbatch.NoProducerID, LogAppendTime: logAppendTime})
		if err != nil {
			return []byte{}, nil, err
		}
		batches = append(batches, batch...)
	}
	return batches, ranges, nil
}
