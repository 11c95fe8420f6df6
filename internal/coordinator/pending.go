package coordinator

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
)

// An offset committed in a transaction is pending until the transaction ends (KIP-98). It is not
// visible yet, but requests for stable offsets are told to retry. When the transaction commits, the
// offset takes effect unless the group has an offset with a newer record: as in Kafka, the order of
// the records matters, not the order of the markers. Compaction keeps the newest record of each
// key, so a replay yields the same result.

// pendingKey identifies the group and partition of a pending offset.
type pendingKey struct {
	group string
	base.TopicPartition
}

// pendingRecord sets an offset in a transaction.
type pendingRecord struct {
	*offsetRecord
	producer int64
}

func (r *pendingRecord) apply(s *state) {
	g, k := s.group(r.group), base.TopicPartition{Topic: r.topic, Partition: r.partition}
	r.value.at = s.next
	if g.pending[k] == nil {
		g.pending[k] = make(map[int64]*offsetValue, 1)
		s.index.add(g.id, k.Topic)
	}
	g.pending[k][r.producer] = r.value
	if s.open[r.producer] == nil {
		s.open[r.producer] = make(map[pendingKey]struct{})
	}
	s.open[r.producer][pendingKey{g.id, k}] = struct{}{}
}

// dropPending discards all pending offsets for a partition, because a later tombstone deleted its
// offset.
func (s *state) dropPending(g *group, k base.TopicPartition) {
	for producer := range g.pending[k] {
		s.removePending(producer, pendingKey{g.id, k})
	}
}

// removePending removes a pending offset.
func (s *state) removePending(producer int64, k pendingKey) {
	g := s.groups[k.group]
	delete(g.pending[k.TopicPartition], producer)
	if len(g.pending[k.TopicPartition]) == 0 {
		delete(g.pending, k.TopicPartition)
		s.index.remove(g.id, k.Topic)
	}
	delete(s.open[producer], k)
	if len(s.open[producer]) == 0 {
		delete(s.open, producer)
	}
}

// endTransaction applies the transaction marker at offset at. After an abort, the group remains
// until it is deleted or expires.
func (s *state) endTransaction(producer int64, commit bool, at base.Offset) {
	for k := range s.open[producer] { // order is irrelevant: the keys are independent
		g := s.groups[k.group]
		v := g.pending[k.TopicPartition][producer]
		if v.at > at {
			continue // belongs to a later transaction; the replay already applied this marker
		}
		if g.awaited {
			s.touch(g.id)
		}
		if old := g.offsets[k.TopicPartition]; commit && (old == nil || v.at > old.at) {
			s.setOffset(g, k.TopicPartition, v)
		}
		s.removePending(producer, k)
	}
}

// unstable reports whether an open transaction may change the offset of a partition of the
// topic with that id. g may be nil.
func (g *group) unstable(k base.TopicPartition, id TopicID) bool {
	if g == nil {
		return false
	}
	for _, v := range g.pending[k] {
		if v.of(id) {
			return true
		}
	}
	return false
}

// EndTransaction notifies the coordinator that a producer's transaction has ended in a group
// partition, with a durable marker at offset at. Later requests see the transaction's offsets if it
// committed, and the previous offsets if it aborted. Call EndTransaction before reporting the end
// of the transaction to any client, and before the producer can begin another. It is idempotent.
//
// EndTransaction may wait for an in-flight append, so do not call it from code that completes an
// append.
func (c *Coordinator) EndTransaction(number int32, producerID int64, commit bool, at base.Offset) {
	// If the partition is not loaded or stops first, the next load replays the marker.
	c.runtime.Notify(number, func(t *tx) { t.endTransaction(producerID, commit, at) })
}

// commitPending implements CommitOffsets with CommitRequest.Producer.
func (c *Coordinator) commitPending(ctx context.Context, req *CommitRequest) ([]PartitionResult, error) {
	if err := checkClassicGroupID(req.Group); err != nil {
		return nil, err
	}
	return submitPending(ctx, c, c.PartitionFor(req.Group), func(t *tx) ([]PartitionResult, error) {
		g := t.groups[req.Group]
		if err := t.mayCommitPending(g, req); err != nil {
			return nil, err
		}
		by := req.Origin.committer(req.Member)
		if err := t.checkOrder(g, by, req); err != nil {
			return nil, err
		}
		results, records, err := t.offsetRecords(req, by)
		if err == nil && len(records) > 0 {
			t.hold(PendingBatch{Producer: *req.Producer}, records)
		}
		return results, err
	})
}

// commitWithPayload implements CommitOffsets with CommitRequest.Payload.
func (c *Coordinator) commitWithPayload(ctx context.Context, req *CommitRequest) ([]PartitionResult, error) {
	if err := checkOffsetsGroupID(req.Group); err != nil {
		return nil, err
	}
	return submitPending(ctx, c, c.PartitionFor(req.Group), func(t *tx) ([]PartitionResult, error) {
		if err := t.mayCommit(t.groups[req.Group], req); err != nil {
			return nil, err
		}
		results, records, err := t.offsetRecords(req, nil)
		if err != nil {
			return nil, err
		}
		for _, r := range results {
			if r.Err != nil && !errors.Is(r.Err, ErrUnknownTopicOrPartition) {
				return nil, r.Err
			}
		}
		t.hold(PendingBatch{Producer: Producer{ID: noProducer, Ended: -1}, Payload: req.Payload}, records)
		return results, nil
	})
}

// mayCommitPending is like mayCommit but allows requests without a member. Producers that predate
// KIP-447 send none, and are fenced only by their producer epoch. A stale member epoch is reported
// as ErrIllegalGeneration, because producers do not recognize ErrStaleMemberEpoch.
func (t *tx) mayCommitPending(g *group, req *CommitRequest) error {
	if req.Epoch < 0 && req.Member == "" && req.InstanceID == "" {
		return nil
	}
	err := t.mayCommit(g, req)
	var rejected *MemberError
	if errors.As(err, &rejected) && (g == nil || errors.Is(err, ErrStaleMemberEpoch)) {
		rejected.Err = ErrIllegalGeneration
	}
	return err
}

// heldBatch is a batch that a request has prepared and that the log may still reject.
type heldBatch struct {
	PendingBatch
	records []record
	order   commitOrder
}

// hold is like emit for records that the log may reject. They are applied only after they have been
// appended.
func (t *tx) hold(b PendingBatch, records []*offsetRecord) {
	h := &heldBatch{PendingBatch: b}
	t.held = append(t.held, h)
	for _, r := range records {
		h.order = r.value.order
		kv := r.kv()
		t.bytes += kv.Bytes()
		h.Records = append(h.Records, kv)
		if b.Producer.ID == noProducer {
			h.records = append(h.records, r)
		} else {
			h.records = append(h.records, &pendingRecord{r, b.Producer.ID})
		}
	}
}

// appendHeld appends the batches and applies those that the log accepts.
func (p *partition) appendHeld(ctx context.Context, held []*heldBatch) error {
	batches := make([]*PendingBatch, len(held))
	for i, h := range held {
		batches[i] = &h.PendingBatch
	}
	if err := p.log.AppendPending(ctx, batches); err != nil {
		return err
	}
	for _, h := range held {
		h.apply(p.state)
	}
	p.notifyWatchers() // such a cycle has no tx.finish
	return nil
}

// apply changes the state if the batch was appended.
func (h *heldBatch) apply(s *state) {
	if h.Err != nil || len(h.records) == 0 {
		return
	}
	for i, r := range h.records {
		s.next = h.First + base.Offset(i)
		r.apply(s)
	}
	s.next++
}
