package kafka

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/wire"
)

// Transactions coordinates the transactions of Kafka clients (KIP-98, KIP-890). Its methods are
// safe for concurrent use.
type Transactions interface {
	// CoordinatorOf returns the node that coordinates a transactional ID, or
	// ErrCoordinatorNotAvailable while the ID has no coordinator.
	CoordinatorOf(ctx context.Context, id string) (node int32, err error)
	// Serve serves InitProducerID with a transactional ID, AddPartitionsToTxn, AddOffsetsToTxn,
	// EndTxn, WriteTxnMarkers, DescribeTransactions and ListTransactions. The request is already
	// authorized. Like Backend.ServeGroup, it returns nil for a late request.
	Serve(ctx context.Context, c Client, req kmsg.Request) kmsg.Response
	// Admit is called before the first batch of a transaction is appended to a local partition. If
	// add is set, it adds the partitions to the transaction. Otherwise it returns an error if a
	// partition is not part of the transaction.
	Admit(ctx context.Context, p TransactionalProducer, add bool, partitions []kafkatype.TopicPartition) error
	// Hold suspends this node's commits of transactions and updates for one second, or resumes them
	// if on is false. Backups use it.
	Hold(ctx context.Context, on bool) error
}

// TransactionalProducer identifies a producer that writes in a transaction.
type TransactionalProducer struct {
	TransactionalID string
	ProducerID      int64
	Epoch           int16
}

// serveTransaction authorizes a request and passes it to the transaction coordinator.
func serveTransaction(ctx context.Context, c *conn, req kmsg.Request) kmsg.Response {
	var err error
	switch req := req.(type) {
	case *kmsg.AddPartitionsToTxnRequest:
		return c.addPartitionsToTxn(ctx, req)
	case *kmsg.DescribeTransactionsRequest:
		return c.describeTransactions(ctx, req)
	case *kmsg.ListTransactionsRequest:
		resp := c.forwardToTxnCoordinator(ctx, req).(*kmsg.ListTransactionsResponse)
		resp.TransactionStates = visible(ctx, c, resp.TransactionStates, func(t *kmsg.ListTransactionsResponseTransactionState) access.Action {
			return access.OnTransactionalID(kmsg.ACLOperationDescribe, t.TransactionalID)
		})
		return resp
	case *kmsg.AddOffsetsToTxnRequest:
		err = c.authorize(ctx, access.OnTransactionalID(kmsg.ACLOperationWrite, req.TransactionalID))
		if err == nil {
			err = c.authorize(ctx, access.OnGroup(kmsg.ACLOperationRead, req.Group))
		}
		if err != nil {
			resp := kmsg.NewPtrAddOffsetsToTxnResponse()
			resp.ErrorCode = int16(c.code(err))
			return resp
		}
	case *kmsg.EndTxnRequest:
		if err = c.authorize(ctx, access.OnTransactionalID(kmsg.ACLOperationWrite, req.TransactionalID)); err != nil {
			resp := kmsg.NewPtrEndTxnResponse()
			resp.ErrorCode, resp.ProducerID, resp.ProducerEpoch = int16(c.code(err)), -1, -1
			return resp
		}
	case *kmsg.WriteTxnMarkersRequest:
		if !c.isAllowedQuietly(ctx, access.OnCluster(kmsg.ACLOperationAlter)) {
			err = c.authorize(ctx, access.OnCluster(kmsg.ACLOperationClusterAction))
		}
		if err != nil {
			return rejectedMarkers(req, c.code(err))
		}
	}
	return c.forwardToTxnCoordinator(ctx, req)
}

func (c *conn) forwardToTxnCoordinator(ctx context.Context, req kmsg.Request) kmsg.Response {
	return c.server.backend.Transactions().Serve(ctx, c.client, req)
}

// rejectedMarkers returns a response with the same error code for all markers of a request.
func rejectedMarkers(req *kmsg.WriteTxnMarkersRequest, code kafkatype.Code) kmsg.Response {
	resp := kmsg.NewPtrWriteTxnMarkersResponse()
	for i := range req.Markers {
		m := kmsg.NewWriteTxnMarkersResponseMarker()
		m.ProducerID = req.Markers[i].ProducerID
		for _, t := range req.Markers[i].Topics {
			o := kmsg.NewWriteTxnMarkersResponseMarkerTopic()
			o.Topic = t.Topic
			for _, n := range t.Partitions {
				p := kmsg.NewWriteTxnMarkersResponseMarkerTopicPartition()
				p.Partition, p.ErrorCode = n, int16(code)
				o.Partitions = append(o.Partitions, p)
			}
			m.Topics = append(m.Topics, o)
		}
		resp.Markers = append(resp.Markers, m)
	}
	return resp
}

// addPartitionsToTxn adds all partitions or none. If one fails, the others get
// OPERATION_NOT_ATTEMPTED.
func (c *conn) addPartitionsToTxn(ctx context.Context, req *kmsg.AddPartitionsToTxnRequest) kmsg.Response {
	resp := kmsg.NewPtrAddPartitionsToTxnResponse()
	failed := false
	respond := func(t *kmsg.AddPartitionsToTxnRequestTopic, code func(partition int32) kafkatype.Code) {
		o := kmsg.NewAddPartitionsToTxnResponseTopic()
		o.Topic = t.Topic
		for _, n := range t.Partitions {
			p := kmsg.NewAddPartitionsToTxnResponseTopicPartition()
			p.Partition, p.ErrorCode = n, int16(code(n))
			failed = failed || p.ErrorCode != 0
			o.Partitions = append(o.Partitions, p)
		}
		resp.Topics = append(resp.Topics, o)
	}
	byNode, _ := wire.Admits(req)
	action := access.OnTransactionalID(kmsg.ACLOperationWrite, req.TransactionalID)
	if byNode {
		action = access.OnCluster(kmsg.ACLOperationClusterAction)
	}
	if err := c.authorize(ctx, action); err != nil {
		for i := range req.Topics {
			respond(&req.Topics[i], func(int32) kafkatype.Code { return c.code(err) })
		}
		return resp
	}
	if byNode {
		return c.forwardToTxnCoordinator(ctx, req) // the sending node has checked the topics
	}
	denied := c.authorizeTopics(ctx, kmsg.ACLOperationWrite, len(req.Topics), func(i int) string { return req.Topics[i].Topic })
	for i := range req.Topics {
		topic := c.server.backend.Topic(req.Topics[i].Topic)
		respond(&req.Topics[i], func(n int32) kafkatype.Code {
			switch {
			case denied.of(i) != nil, topic != nil && topic.IsInternal():
				return kafkatype.TopicAuthorizationFailed
			case topic == nil || n < 0 || int(n) >= topic.NumPartitions():
				return kafkatype.UnknownTopicOrPartition
			}
			return kafkatype.None
		})
	}
	if !failed {
		return c.forwardToTxnCoordinator(ctx, req)
	}
	for i := range resp.Topics {
		for j := range resp.Topics[i].Partitions {
			if p := &resp.Topics[i].Partitions[j]; p.ErrorCode == 0 {
				p.ErrorCode = int16(kafkatype.OperationNotAttempted)
			}
		}
	}
	return resp
}

func (c *conn) describeTransactions(ctx context.Context, req *kmsg.DescribeTransactionsRequest) kmsg.Response {
	denied := c.authorizeEach(ctx, len(req.TransactionalIDs), func(i int) access.Action {
		return access.OnTransactionalID(kmsg.ACLOperationDescribe, req.TransactionalIDs[i])
	})
	use, not := split(req.TransactionalIDs, denied)
	req.TransactionalIDs = use
	resp := c.forwardToTxnCoordinator(ctx, req).(*kmsg.DescribeTransactionsResponse)
	for i := range resp.TransactionStates {
		t := &resp.TransactionStates[i]
		t.Topics = visible(ctx, c, t.Topics, func(t *kmsg.DescribeTransactionsResponseTransactionStateTopic) access.Action {
			return describesTopic(&t.Topic)
		})
	}
	for _, id := range not {
		t := kmsg.NewDescribeTransactionsResponseTransactionState()
		t.TransactionalID, t.ErrorCode = id, int16(kafkatype.TransactionalIDAuthorization)
		resp.TransactionStates = append(resp.TransactionStates, t)
	}
	return resp
}

// errNoTransactions uses a code that every client treats as fatal.
var errNoTransactions = kafkatype.Errorf(kafkatype.TransactionalIDAuthorization, "transactions are not supported by this server: unset transactional.id")

// authorizeTransaction returns an error if the client cannot write with a transactional ID. A nil
// id is always allowed.
func (c *conn) authorizeTransaction(ctx context.Context, id *string) error {
	switch {
	case id == nil:
		return nil
	case c.server.backend.Transactions() == nil:
		return errNoTransactions
	}
	return c.authorize(ctx, access.OnTransactionalID(kmsg.ACLOperationWrite, *id))
}

// produceVersionAdds is the first version that implicitly adds partitions to the transaction
// (KIP-890).
const produceVersionAdds = 12

// produceVersionAbortable is the first version whose clients know TRANSACTION_ABORTABLE.
const produceVersionAbortable = 11

// admissionCode translates a transaction verification error for a Produce response. As in Kafka,
// transient errors map to a code on which every client retries the batch.
func admissionCode(version int16, code kafkatype.Code) kafkatype.Code {
	switch {
	case code == kafkatype.ProducerFenced:
		return kafkatype.InvalidProducerEpoch
	case code == kafkatype.TransactionAbortable && version < produceVersionAbortable:
		return kafkatype.InvalidTxnState
	case code == kafkatype.ConcurrentTransactions && version < produceVersionAdds,
		code == kafkatype.CoordinatorNotAvailable, code == kafkatype.CoordinatorLoadInProgress, code == kafkatype.NotCoordinator:
		return kafkatype.NotEnoughReplicas
	}
	return code
}

// admitTransactions verifies that each transactional batch of a Produce request belongs to a
// transaction that a coordinator will end, and rejects the other batches.
func (c *conn) admitTransactions(ctx context.Context, req *kmsg.ProduceRequest, all []produced) {
	if req.TransactionID == nil {
		return
	}
	if conditions, is := wire.Updates(req); is {
		c.admitUpdate(ctx, req, conditions, all)
		return
	}
	type writer struct {
		id    int64
		epoch int16
	}
	var first map[writer][]*produced // batches that open the transaction in their partition
	for i := range all {
		a := all[i].append
		if a == nil || !a.Header.IsTransactional() {
			continue
		}
		a.NewEpoch = req.Version >= produceVersionAdds // each transaction has its own epoch
		var open base.Offset
		open, a.Ended = a.Replica.Transaction(a.Header.ProducerID)
		if next := a.NewEpoch && a.Header.BaseSequence == 0; open >= 0 && !next { // with next, the open transaction may be the previous one
			continue
		}
		if first == nil {
			first = make(map[writer][]*produced)
		}
		w := writer{a.Header.ProducerID, a.Header.ProducerEpoch}
		first[w] = append(first[w], &all[i])
	}
	for w, list := range first {
		partitions := make([]kafkatype.TopicPartition, len(list))
		for i, one := range list {
			partitions[i] = one.of
		}
		b := c.server.backend
		id := strings.Clone(*req.TransactionID) // the coordinator may outlast the request frame
		err := eventloop.AfterLastTransaction(ctx, b.Clock(), func(err error) bool { return b.Code(err) == kafkatype.ConcurrentTransactions }, func() error {
			// The previous transaction's marker can arrive while the coordinator is asked. So can this
			// transaction's, and only another verification tells the two apart.
			noteMarkers(list)
			for left := admissionsMax; ; left-- {
				err := b.Transactions().Admit(ctx, TransactionalProducer{id, w.id, w.epoch}, req.Version >= produceVersionAdds, partitions)
				if err != nil || left == 1 || !noteMarkers(list) {
					return err
				}
			}
		})
		if err == nil {
			continue
		}
		err = &kafkatype.Error{Code: admissionCode(req.Version, c.code(err)), Text: err.Error()}
		for _, one := range list {
			one.append = nil
			c.rejectBatch(req.Version, one.partition, err)
		}
	}
}

// admissionsMax bounds the verifications of a batch that markers overtake. The append then rejects it.
const admissionsMax = 3

// noteMarkers sets Append.Ended of each batch to its producer's last marker, and reports whether any has changed.
func noteMarkers(list []*produced) (changed bool) {
	for _, one := range list {
		a := one.append
		_, ended := a.Replica.Transaction(a.Header.ProducerID)
		changed, a.Ended = changed || ended != a.Ended, ended
	}
	return changed
}

// admitUpdate implements admitTransactions for an update from another node, whose transaction
// already includes the partition. Each update has its own epoch, which fences late batches.
func (c *conn) admitUpdate(ctx context.Context, req *kmsg.ProduceRequest, conditions []byte, all []produced) {
	err := c.authorize(ctx, access.OnCluster(kmsg.ACLOperationClusterAction))
	var update *storetype.UpdateConditions
	if err == nil && len(conditions) > 0 {
		update, err = storetype.DecodeUpdateConditions(conditions)
	}
	for i := range all {
		a := all[i].append
		switch {
		case a == nil:
		case err != nil:
			all[i].append = nil
			c.rejectBatch(req.Version, all[i].partition, err)
		case a.Header.IsTransactional():
			a.NewEpoch, a.Update, a.Updater = true, update, strings.Clone(*req.TransactionID)
			_, a.Ended = a.Replica.Transaction(a.Header.ProducerID)
		}
	}
}
