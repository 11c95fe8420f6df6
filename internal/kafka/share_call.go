package kafka

import (
	"cmp"
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/wire"
)

const (
	// shareMemberBytesMax is the length of the longest member ID, a UUID in its text form.
	shareMemberBytesMax = 36
	// exchangesMax limits the partitions in which one request waits for a step at a time. Concurrent
	// steps share an fsync.
	exchangesMax = 64
)

// shareCall is what ShareFetch and ShareAcknowledge have in common: a request in a share session.
type shareCall struct {
	conn       *conn
	use        *sessionUse // set by open, like session
	session    *shareSession
	key        shareKey
	lockMillis int32
	renewable  bool
	parts      []*sharePart // first those that the request names
	places     map[sharePlace]*sharePart
	authz      *authzState // that the request was authorized against; nil without Options.Access
}

// sharePart is the state and result of one partition in a shareCall.
type sharePart struct {
	*sharePartition
	topic   Topic // nil if unknown
	named   bool  // by the request
	batches []ackBatch
	acks    []queue.Ack   // not sent yet
	quota   queue.Request // what the next exchange may acquire

	err, ackErr error
	deliveries  []queue.Delivery
	downloading bool // the next record is being downloaded from tiered storage
}

// newShareCall authorizes and validates the group and member of a request.
func newShareCall(ctx context.Context, c *conn, group, member *string) (*shareCall, error) {
	s := &shareCall{conn: c, key: shareKey{wire.String(group), wire.String(member)}, places: make(map[sharePlace]*sharePart)}
	if c.server.opts.Access != nil {
		s.authz = c.currentAuthz()
	}
	if err := s.authorizeGroup(ctx); err != nil {
		return nil, err
	}
	config, renewable, err := c.server.backend.ShareConfig(s.key.group)
	if err != nil {
		return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "%s", c.server.backend.Text(err))
	}
	if s.key.member == "" || len(s.key.member) > shareMemberBytesMax {
		return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "the member ID must have 1 to %d bytes", shareMemberBytesMax)
	}
	s.lockMillis, s.renewable = int32(config.LockMillis), renewable
	return s, nil
}

// name adds a partition of the request. The acknowledgements of a repeated partition are joined.
func (s *shareCall) name(place sharePlace, batches []ackBatch) {
	p := s.places[place]
	if p == nil {
		p = &sharePart{sharePartition: &sharePartition{sharePlace: place}, named: true}
		s.places[place], s.parts = p, append(s.parts, p)
	}
	p.batches = append(p.batches, batches...)
}

// open waits until the request may use its session. Unless it fails, the caller must call close.
func (s *shareCall) open(epoch int32) (err error) {
	s.use, err = s.conn.server.shareSessions.take(s.conn, s.key, epoch)
	if err != nil {
		return err
	}
	s.use.begin()
	s.session = s.use.session
	for _, p := range s.parts {
		if known := s.session.parts[p.sharePlace]; known != nil {
			p.sharePartition = known
		}
	}
	return nil
}

// close ends the request's use of its session and, with the final epoch, the session.
func (s *shareCall) close(epoch int32) {
	defer s.use.end()
	if epoch == sessionEpochNone {
		s.session.release(s.conn, queue.Release)
	} else {
		s.conn.server.shareSessions.noteLocks(s.session)
	}
}

// prepare converts the acknowledgements, and looks up, authorizes and locates the partitions.
func (s *shareCall) prepare(ctx context.Context, parts []*sharePart, renews bool) {
	for _, p := range parts {
		p.acks, p.ackErr = convertAcks(p.batches, renews, s.renewable)
		p.topic = s.conn.server.backend.TopicByID(p.topicID)
		if p.topic == nil {
			p.fail(errUnknownShareTopic)
		}
	}
	s.authorizeTopics(ctx, parts)
	s.locate(parts)
}

var errUnknownShareTopic = &kafkatype.Error{Code: kafkatype.UnknownTopicID, Text: "This server does not host this topic ID."}

// fail ends the request for a partition, including acknowledgements that have not been sent.
func (p *sharePart) fail(err error) {
	if p.acks != nil {
		p.acks, p.ackErr = nil, err
	}
	p.err = err
	p.ready.Store(true)
}

func (s *shareCall) authorizeGroup(ctx context.Context) error {
	return s.conn.authorize(ctx, access.OnGroup(kmsg.ACLOperationRead, s.key.group))
}

func (s *shareCall) authorizeTopics(ctx context.Context, parts []*sharePart) {
	if s.authz == nil {
		return
	}
	var names []string
	index := make(map[string]int)
	for _, p := range parts {
		if p.err != nil {
			continue
		}
		if _, ok := index[p.topic.Name()]; !ok {
			index[p.topic.Name()], names = len(names), append(names, p.topic.Name())
		}
	}
	denied := s.conn.authorizeTopics(ctx, kmsg.ACLOperationRead, len(names), func(i int) string { return names[i] })
	for _, p := range parts {
		if p.err != nil {
			continue
		}
		if err := denied.of(index[p.topic.Name()]); err != nil {
			p.fail(err)
		}
	}
}

// locate fails the partitions that this node does not lead.
func (s *shareCall) locate(parts []*sharePart) {
	for _, p := range parts {
		if p.err != nil {
			continue
		}
		if at, err := s.conn.leading(p.topic, p.number, noEpoch); err != nil {
			p.fail(err)
		} else if at.Epoch != p.epoch {
			p.epoch = at.Epoch
			p.ready.Store(true)
		}
	}
}

// exchange sends the acknowledgements and quotas to their partitions, and waits until the results are
// durable.
func (s *shareCall) exchange(ctx context.Context) {
	var due []*sharePart
	for _, p := range s.parts {
		if p.acks != nil || p.quota.MaxRecords > 0 {
			due = append(due, p)
		}
	}
	inParallel(due, func(p *sharePart) {
		req := sharetype.Request{Request: p.quota, Acks: p.acks}
		req.Member, p.quota = s.session.member, queue.Request{}
		if ready, wake := &p.ready, s.session.wake; req.MaxRecords > 0 {
			p.used, req.Buffer = true, *s.conn.server.deliveries.Get()
			ready.Store(false)
			req.Notify = func() {
				ready.Store(true)
				base.Signal(wake)
			}
		}
		res, err := s.conn.server.backend.ExchangeShare(ctx, p.topic, p.number, s.key.group, req)
		if err != nil {
			p.fail(err)
			return
		}
		p.lockedUntil = s.conn.server.backend.Clock().Now().Add(res.Locked)
		if req.MaxRecords > 0 {
			p.downloading = res.Downloading
		}
		p.acks = nil
		if res.AckErrs != nil {
			p.ackErr = res.AckErrs[0]
		}
		p.deliveries, p.alone = res.Deliveries, res.Suspects || res.Refused > shareQuotaBytesMin
		if res.ReadErr != nil {
			p.fail(res.ReadErr)
		} else if len(res.Deliveries) > 0 || res.More || res.Refused > 0 || res.Suspects && !req.Suspect {
			p.ready.Store(true)
		}
	})
}

// inParallel calls fn for each element, exchangesMax at a time.
func inParallel[T any](list []T, fn func(T)) {
	if len(list) == 1 {
		fn(list[0])
		return
	}
	var calls errgroup.Group
	calls.SetLimit(exchangesMax)
	for _, one := range list {
		calls.Go(func() error {
			fn(one)
			return nil
		})
	}
	_ = calls.Wait() // no call fails
}

// describe is conn.describe for the error of a partition. The Java client throws an exception for a
// code that it does not expect, so every other transient error makes it look for the leader.
func (s *shareCall) describe(err error) (code int16, text *string) {
	code, text = s.conn.describe(err)
	var transient interface{ Retriable() bool }
	switch {
	case errors.Is(err, sharetype.ErrNoState): // the coordinator has not assigned it, or not yet
		return int16(kafkatype.UnknownTopicOrPartition), text
	case errors.Is(err, queue.ErrNotAcquired), errors.Is(err, queue.ErrHeld):
		return int16(kafkatype.InvalidRecordState), text
	case errors.As(err, &transient) && transient.Retriable():
		return int16(kafkatype.NotLeaderOrFollower), text
	}
	switch kafkatype.Code(code) {
	case kafkatype.None, kafkatype.UnknownServerError, kafkatype.UnknownTopicOrPartition, kafkatype.UnknownTopicID, kafkatype.TopicAuthorizationFailed, kafkatype.StorageError, kafkatype.InvalidRequest, kafkatype.InvalidRecordState:
		return code, text
	}
	return int16(kafkatype.NotLeaderOrFollower), text
}

// leader returns the CurrentLeader of a partition's response with a code, and adds it to ids. It is -1
// unless the client should move, because franz-go does so after any error that names a leader.
func (s *shareCall) leader(p *sharePart, code int16, ids map[int32]struct{}) (id, epoch int32) {
	if kafkatype.Code(code) == kafkatype.NotLeaderOrFollower {
		if at, err := p.topic.Locate(p.number); err == nil && at.Leader != kafkatype.NoNode && at.Leader != s.conn.server.self {
			ids[at.Leader] = struct{}{}
			return at.Leader, int32(at.Epoch)
		}
	}
	return kafkatype.NoNode, noEpoch
}

// byTopic groups partitions by topic, in the order of their first occurrence.
func byTopic(parts []*sharePart) (topics [][]*sharePart) {
	index := make(map[[16]byte]int)
	for _, p := range parts {
		i, ok := index[p.topicID]
		if !ok {
			i, topics = len(topics), append(topics, nil)
			index[p.topicID] = i
		}
		topics[i] = append(topics[i], p)
	}
	return topics
}

// shareAcknowledge applies a share group member's acknowledgements, and responds once they are durable.
func shareAcknowledge(ctx context.Context, c *conn, req *kmsg.ShareAcknowledgeRequest) kmsg.Response {
	resp := kmsg.NewPtrShareAcknowledgeResponse()
	fail := func(err error) kmsg.Response {
		resp.ErrorCode, resp.ErrorMessage = c.describe(err)
		return resp
	}
	s, err := newShareCall(ctx, c, req.GroupID, req.MemberID)
	if err != nil {
		return fail(err)
	}
	if req.ShareSessionEpoch == sessionEpochFirst {
		return fail(kafkatype.Errorf(kafkatype.InvalidShareSessionEpoch, "only ShareFetch opens a share session"))
	}
	for _, t := range req.Topics {
		for _, p := range t.Partitions {
			batches := make([]ackBatch, len(p.AcknowledgementBatches))
			for i, b := range p.AcknowledgementBatches {
				batches[i] = ackBatch(b)
			}
			s.name(sharePlace{t.TopicID, p.Partition}, batches)
		}
	}
	if err := s.open(req.ShareSessionEpoch); err != nil {
		return fail(err)
	}
	defer s.close(req.ShareSessionEpoch)
	s.prepare(ctx, s.parts, req.IsRenewAck)
	s.exchange(ctx)

	resp.AcquisitionLockTimeoutMillis = s.lockMillis
	leaders := make(map[int32]struct{})
	for _, parts := range byTopic(s.parts) {
		t := kmsg.ShareAcknowledgeResponseTopic{TopicID: parts[0].topicID}
		for _, p := range parts {
			o := kmsg.ShareAcknowledgeResponseTopicPartition{Partition: p.number}
			o.ErrorCode, o.ErrorMessage = s.describe(cmp.Or(p.ackErr, p.err))
			o.CurrentLeader.LeaderID, o.CurrentLeader.LeaderEpoch = s.leader(p, o.ErrorCode, leaders)
			t.Partitions = append(t.Partitions, o)
		}
		resp.Topics = append(resp.Topics, t)
	}
	for _, n := range c.endpoints(leaders) {
		resp.NodeEndpoints = append(resp.NodeEndpoints, kmsg.ShareAcknowledgeResponseNodeEndpoint{NodeID: n.ID, Host: n.Host, Port: n.Port, Rack: wire.Nullable(n.Rack)})
	}
	return resp
}

// ackBatch acknowledges a range of offsets, with one type for all or one for each.
type ackBatch = kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch

// ackGap is the type for an acquired offset at which the client has found no record.
const ackGap = 0

// convertAcks validates the acknowledgements of one partition. renews is the request's IsRenewAck.
func convertAcks(batches []ackBatch, renews, renewable bool) (acks []queue.Ack, err error) {
	for i, b := range batches {
		each := len(b.AcknowledgeTypes) != 1
		switch {
		case b.FirstOffset < 0 || b.LastOffset < b.FirstOffset || i > 0 && b.FirstOffset <= batches[i-1].LastOffset:
			return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "acknowledged offsets %d to %d are out of order", b.FirstOffset, b.LastOffset)
		case each && int64(len(b.AcknowledgeTypes)-1) != b.LastOffset-b.FirstOffset:
			return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "offsets %d to %d have %d acknowledgement types", b.FirstOffset, b.LastOffset, len(b.AcknowledgeTypes))
		}
		for j, number := range b.AcknowledgeTypes {
			a := queue.Ack{First: base.Offset(b.FirstOffset) + base.Offset(j), Last: base.Offset(b.LastOffset), Type: queue.AckType(number)}
			if each {
				a.Last = a.First
			}
			switch {
			case number == ackGap: // every acquired offset has a record, which must not vanish silently
				a.Type, a.Error = queue.Reject, "acknowledged as a gap"
			case a.Type < queue.Accept || a.Type > queue.Renew:
				return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "unknown acknowledgement type %d", number)
			case a.Type == queue.Renew && !renews:
				return nil, kafkatype.Errorf(kafkatype.InvalidRequest, "renewing a lock needs IsRenewAck")
			case a.Type == queue.Renew && !renewable:
				return nil, kafkatype.Errorf(kafkatype.InvalidRecordState, "the group does not allow renewing locks (share.renew.acknowledge.enable)")
			}
			if j > 0 && number == b.AcknowledgeTypes[j-1] {
				acks[len(acks)-1].Last = a.Last
			} else {
				acks = append(acks, a)
			}
		}
	}
	return acks, nil
}
