package leat

import (
	"context"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/faultnet"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// openTest opens a Log that is closed when the test ends. It is in memory unless cfg names a
// directory or a file system.
func openTest(t testing.TB, cfg Config) *Log {
	t.Helper()
	if cfg.Dir == "" && cfg.Machine.FS == nil {
		cfg.InMemory = true
	}
	l, err := Open(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	return l
}

func storeOf(l *Log) *store.Store { return l.store }

// topicOf returns an existing topic.
func topicOf(t testing.TB, l *Log, name string) *Topic {
	t.Helper()
	topic, err := l.Topic(context.Background(), name)
	require.NoError(t, err)
	return topic
}

// topicPartition returns an existing partition.
func topicPartition(t testing.TB, l *Log, topic string, number int32) *Partition {
	t.Helper()
	p, err := topicOf(t, l, topic).Partition(number)
	require.NoError(t, err)
	return p
}

// storedPartition returns a partition in the store of a standalone Log.
func storedPartition(t testing.TB, l *Log, topic string, number int32) *store.Partition {
	t.Helper()
	value, ok, err := storeOf(l).Get("topic/" + topic)
	require.NoError(t, err)
	require.True(t, ok, "topic %q is not stored", topic)
	var metadata struct {
		IDs []base.PartitionID `json:"partition_ids"`
	}
	require.NoError(t, json.Unmarshal(value, &metadata))
	p, err := storeOf(l).Partition(metadata.IDs[number])
	require.NoError(t, err)
	return p
}

// appendBatch stores a raw batch, bypassing the producer.
func appendBatch(t testing.TB, l *Log, topic *Topic, partition int32, batch []byte) {
	t.Helper()
	r := storedPartition(t, l, topic.Name(), partition)
	h, err := recordbatch.Verify(batch)
	require.NoError(t, err)
	a := &store.Append{Partition: r, Batch: batch, Header: h}
	_, a.Ended = r.Transaction(h.ProducerID)
	require.NoError(t, storeOf(l).Append([]*store.Append{a}, store.AppendHooks{}))
	require.NoError(t, a.Err)
}

// removeMember removes a member from its group without the member's knowledge.
func removeMember(t testing.TB, l *Log, group, member string) {
	t.Helper()
	sendHeartbeat(t, l, &kmsg.ConsumerGroupHeartbeatRequest{Group: group, MemberID: member, MemberEpoch: int32(coordinator.LeaveEpoch)})
}

// removeAnyMember calls removeMember for one member of a group.
func removeAnyMember(t testing.TB, l *Log, group string) {
	t.Helper()
	d, err := l.DescribeGroup(t.Context(), group)
	require.NoError(t, err)
	require.NotEmpty(t, d.Members)
	removeMember(t, l, group, d.Members[0].ID)
}

// sendHeartbeat sends a request to the group coordinator as a Kafka client would, and requires
// that it succeeds.
func sendHeartbeat(t testing.TB, l *Log, req *kmsg.ConsumerGroupHeartbeatRequest) {
	t.Helper()
	const addr = "127.0.0.1:9092"
	host := faultnet.New(1).Node("127.0.0.1")
	ln, err := host.Listen(addr)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() { served <- l.ServeKafka(ctx, ln) }()
	defer func() {
		cancel()
		require.NoError(t, <-served)
	}()
	conn, err := host.Dial(ctx, addr)
	require.NoError(t, err)
	defer conn.Close()
	req.Version, req.RebalanceTimeoutMillis = 1, -1
	resp := kafkatest.Wrap(t, conn).RoundTrip(req).(*kmsg.ConsumerGroupHeartbeatResponse)
	require.NoError(t, kerr.ErrorForCode(resp.ErrorCode))
}
