package kafka

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/wire"
)

func (n *fakeNode) Transactions() Transactions { return nil }

// guardedTransactions has one transactional ID, x, which writes to topic t.
type guardedTransactions struct{ n *guardedNode }

func (n *guardedNode) Transactions() Transactions { return guardedTransactions{n} }

func (g guardedTransactions) CoordinatorOf(context.Context, string) (int32, error) {
	return g.n.id, nil
}

func (g guardedTransactions) Admit(context.Context, TransactionalProducer, bool, []kafkatype.TopicPartition) error {
	g.n.do("admit")
	return nil
}

func (g guardedTransactions) Hold(context.Context, bool) error {
	g.n.do("hold")
	return nil
}

func (g guardedTransactions) Serve(_ context.Context, _ Client, req kmsg.Request) kmsg.Response {
	switch req := req.(type) {
	case *kmsg.ListTransactionsRequest:
		resp := kmsg.NewPtrListTransactionsResponse()
		resp.TransactionStates = []kmsg.ListTransactionsResponseTransactionState{{TransactionalID: "x"}}
		return resp
	case *kmsg.DescribeTransactionsRequest:
		resp := kmsg.NewPtrDescribeTransactionsResponse()
		for _, id := range req.TransactionalIDs {
			resp.TransactionStates = append(resp.TransactionStates, kmsg.DescribeTransactionsResponseTransactionState{TransactionalID: id,
				Topics: []kmsg.DescribeTransactionsResponseTransactionStateTopic{{Topic: "t", Partitions: []int32{0}}}})
		}
		return resp
	}
	g.n.do("%s", kmsg.Key(req.Key()).Name())
	return req.ResponseKind()
}

// Register the permissions of the transaction APIs for TestAuthorizationOfEachAPI.
func init() {
	const (
		writesX    = "write on transactional-id:x"
		describesX = "describe on transactional-id:x, read on transactional-id:x, write on transactional-id:x, delete on transactional-id:x, alter on transactional-id:x"
	)
	x := "x"
	addPartitions := func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrAddPartitionsToTxnRequest()
		req.TransactionalID, req.Topics = x, []kmsg.AddPartitionsToTxnRequestTopic{{Topic: "t", Partitions: []int32{0}}}
		return req
	}
	addOffsets := func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrAddOffsetsToTxnRequest()
		req.TransactionalID, req.Group = x, "g"
		return req
	}
	commitOffsets := func(*guardedNode) kmsg.Request {
		req := kmsg.NewPtrTxnOffsetCommitRequest()
		req.TransactionalID, req.Group = x, "g"
		req.Topics = []kmsg.TxnOffsetCommitRequestTopic{{Topic: "t", Partitions: make([]kmsg.TxnOffsetCommitRequestTopicPartition, 1)}}
		return req
	}
	for key, cases := range map[kmsg.Key][]guarded{
		kmsg.InitProducerID: {{name: "transactional", permissions: writesX, code: kafkatype.TransactionalIDAuthorization, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrInitProducerIDRequest()
			req.TransactionalID = &x
			return req
		}}},
		kmsg.FindCoordinator: {{name: "of transactions", permissions: describesX, code: kafkatype.TransactionalIDAuthorization, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrFindCoordinatorRequest()
			req.Version, req.CoordinatorType, req.CoordinatorKeys = 4, coordinatorTransaction, []string{x}
			return req
		}}},
		kmsg.Produce: {{name: "in a transaction", with: "write on topic:t", permissions: writesX, code: kafkatype.TransactionalIDAuthorization, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrProduceRequest()
			req.Version, req.TransactionID, req.Acks = 9, &x, 1
			req.Topics = []kmsg.ProduceRequestTopic{{Topic: "t", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: emptyBatch}}}}
			return req
		}}},
		kmsg.AddPartitionsToTxn: {
			{name: "by the id", with: "write on topic:t", permissions: writesX, code: kafkatype.TransactionalIDAuthorization, req: addPartitions},
			{name: "by the topic", with: writesX, permissions: "write on topic:t", code: kafkatype.TopicAuthorizationFailed, req: addPartitions},
			{name: "by a node", permissions: "cluster-action on cluster", code: kafkatype.ClusterAuthorizationFailed, req: func(n *guardedNode) kmsg.Request {
				req := addPartitions(n).(*kmsg.AddPartitionsToTxnRequest)
				req.Version = 3 // the first version with tagged fields
				wire.Admit(req, true)
				return req
			}},
		},
		kmsg.AddOffsetsToTxn: {
			{name: "by the id", with: "read on group:g", permissions: writesX, code: kafkatype.TransactionalIDAuthorization, req: addOffsets},
			{name: "by the group", with: writesX, permissions: "read on group:g", code: kafkatype.GroupAuthorizationFailed, req: addOffsets},
		},
		kmsg.EndTxn: {{permissions: writesX, code: kafkatype.TransactionalIDAuthorization, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrEndTxnRequest()
			req.TransactionalID = x
			return req
		}}},
		kmsg.WriteTxnMarkers: {{permissions: "alter on cluster, cluster-action on cluster", code: kafkatype.ClusterAuthorizationFailed, req: func(*guardedNode) kmsg.Request {
			req := kmsg.NewPtrWriteTxnMarkersRequest()
			req.Markers = []kmsg.WriteTxnMarkersRequestMarker{{Topics: []kmsg.WriteTxnMarkersRequestMarkerTopic{{Topic: "t", Partitions: []int32{0}}}}}
			return req
		}}},
		kmsg.TxnOffsetCommit: {
			{name: "by the id", with: "read on group:g, read on topic:t", permissions: writesX, code: kafkatype.TransactionalIDAuthorization, req: commitOffsets},
			{name: "by the group", with: writesX + ", read on topic:t", permissions: "read on group:g", code: kafkatype.GroupAuthorizationFailed, req: commitOffsets},
			{name: "by the topic", with: writesX + ", read on group:g", permissions: "read on topic:t", code: kafkatype.TopicAuthorizationFailed, req: commitOffsets},
		},
		kmsg.DescribeTransactions: {
			{name: "by the id", permissions: describesX, code: kafkatype.TransactionalIDAuthorization, req: func(*guardedNode) kmsg.Request {
				req := kmsg.NewPtrDescribeTransactionsRequest()
				req.TransactionalIDs = []string{x}
				return req
			}},
			{name: "its topics", with: writesX, permissions: describesT, req: func(*guardedNode) kmsg.Request {
				req := kmsg.NewPtrDescribeTransactionsRequest()
				req.TransactionalIDs = []string{x}
				return req
			}},
		},
		kmsg.ListTransactions: {{permissions: describesX, req: func(*guardedNode) kmsg.Request { return kmsg.NewPtrListTransactionsRequest() }}},
	} {
		guardedAPIs[key] = append(guardedAPIs[key], cases...)
	}
}

// A transaction coordinator's error is translated to a code that the producer's version knows and
// that triggers the right recovery.
func TestAdmissionCodes(t *testing.T) {
	for _, c := range []struct {
		code             kafkatype.Code
		oldCode, newCode kafkatype.Code // before Produce v12, and from v12 on
	}{
		{kafkatype.ProducerFenced, kafkatype.InvalidProducerEpoch, kafkatype.InvalidProducerEpoch},
		{kafkatype.InvalidProducerEpoch, kafkatype.InvalidProducerEpoch, kafkatype.InvalidProducerEpoch},
		{kafkatype.InvalidTxnState, kafkatype.InvalidTxnState, kafkatype.InvalidTxnState},
		{kafkatype.ConcurrentTransactions, kafkatype.NotEnoughReplicas, kafkatype.ConcurrentTransactions},
		{kafkatype.CoordinatorNotAvailable, kafkatype.NotEnoughReplicas, kafkatype.NotEnoughReplicas},
		{kafkatype.CoordinatorLoadInProgress, kafkatype.NotEnoughReplicas, kafkatype.NotEnoughReplicas},
		{kafkatype.NotCoordinator, kafkatype.NotEnoughReplicas, kafkatype.NotEnoughReplicas},
	} {
		require.Equal(t, c.oldCode, admissionCode(produceVersionAdds-1, c.code), "%v", c.code)
		require.Equal(t, c.newCode, admissionCode(produceVersionAdds, c.code), "%v", c.code)
	}
	require.Equal(t, kafkatype.InvalidTxnState, admissionCode(produceVersionAbortable-1, kafkatype.TransactionAbortable))
	require.Equal(t, kafkatype.TransactionAbortable, admissionCode(produceVersionAbortable, kafkatype.TransactionAbortable))
}
