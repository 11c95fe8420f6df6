package kafka

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/peer"
	"github.com/leatlog/leat/leattest"
)

// Nodes send two requests to each other for a client's transaction: Admit and WriteTxnMarkers.
func TestLeatTransactions(t *testing.T) {
	log := leattest.New(t)
	ctx := testContext(t)
	p := newPool(t, leattest.ServeKafka(t, log), peer.Config{ClientID: "test"})
	orders := base.TopicPartition{Topic: topicNamed(t, ctx, log, "orders", 2).Topic}
	id := "x"
	init := kmsg.NewPtrInitProducerIDRequest()
	init.TransactionalID, init.TransactionTimeoutMillis = &id, 60_000
	response, err := p.Do(ctx, node, init)
	require.NoError(t, err)
	producer := response.(*kmsg.InitProducerIDResponse)
	require.Zero(t, producer.ErrorCode)

	ask := peer.AdmitRequest{TransactionalID: id, ProducerID: producer.ProducerID, Epoch: producer.ProducerEpoch, Partitions: []base.TopicPartition{orders}}
	require.ErrorIs(t, p.Admit(ctx, node, ask), kerr.TransactionAbortable)
	ask.Add = true
	require.NoError(t, p.Admit(ctx, node, ask))
	ask.Add = false
	require.NoError(t, p.Admit(ctx, node, ask))
	ask.Epoch++
	require.ErrorIs(t, p.Admit(ctx, node, ask), kerr.ProducerFenced)

	second, missing := orders, orders
	second.Partition, missing.Partition = 1, 2
	markers := peer.Markers{ProducerID: producer.ProducerID, Epoch: producer.ProducerEpoch + 1, Commit: true, Version: 2, Partitions: []base.TopicPartition{orders, missing}}
	other := markers
	other.Partitions = []base.TopicPartition{second}
	got, err := p.WriteTxnMarkers(ctx, node, []peer.Markers{markers, other})
	require.NoError(t, err)
	require.Len(t, got, 2)
	require.NoError(t, got[0][0])
	require.ErrorIs(t, got[0][1], kerr.UnknownTopicOrPartition)
	require.NoError(t, got[1][0])
	got, err = p.WriteTxnMarkers(ctx, node, []peer.Markers{other}) // the marker is already written
	require.NoError(t, err)
	require.ErrorIs(t, got[0][0], kerr.InvalidProducerEpoch)
}
