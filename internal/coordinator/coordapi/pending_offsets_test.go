package coordapi_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/coordapi"
	"github.com/leatlog/leat/internal/engine/errortable"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/kafka"
)

// endingLog stores nothing. Its producer's last transaction ended at offset ended.
type endingLog struct{ ended base.Offset }

func (l *endingLog) Append(context.Context, []coordinator.KV) error { return nil }
func (l *endingLog) AppendPending(_ context.Context, batches []*coordinator.PendingBatch) error {
	for _, b := range batches {
		if b.Producer.Ended != l.ended {
			b.Err = coordinator.ErrTransactionEnded
		}
	}
	return nil
}
func (l *endingLog) Replay(context.Context, func(coordinator.Entry) error) error { return nil }
func (l *endingLog) Since() time.Time                                            { return time.Time{} }
func (l *endingLog) Confirm(context.Context) error                               { return nil }

// oneTopic has the single topic t, with two partitions.
type oneTopic struct{}

func (oneTopic) Topic(name string) (coordinator.Topic, bool) {
	return coordinator.Topic{ID: coordinator.TopicID{1}, Partitions: 2}, name == "t"
}
func (oneTopic) Names() []string                  { return []string{"t"} }
func (oneTopic) Watch(func(string)) (stop func()) { return func() {} }

func TestOffsetsInATransaction(t *testing.T) {
	log := &endingLog{ended: 7}
	co, err := coordinator.New(coordinator.Options{Topics: oneTopic{},
		Logs: func(context.Context, int32) (coordinator.Log, error) { return log, nil }})
	require.NoError(t, err)
	defer func() { require.NoError(t, co.Close()) }()
	var ended []base.Offset // results of Verify
	notOpen := errors.New("not open")
	s := coordapi.Server{
		Coordinator: func(context.Context, string, bool) (*coordinator.Coordinator, error) { return co, nil },
		TopicName:   func([16]byte) string { return "" },
		Code: func(err error) kafkatype.Code {
			for _, c := range errortable.Groups {
				if errors.Is(err, c.Err) {
					return c.Code
				}
			}
			if err == nil {
				return 0
			}
			return kafkatype.UnknownServerError
		},
		Verify: func(_ context.Context, partition int32, req *kmsg.TxnOffsetCommitRequest) (base.Offset, error) {
			require.Equal(t, co.PartitionFor(req.Group), partition)
			if len(ended) == 0 {
				return 0, notOpen
			}
			at := ended[0]
			ended = ended[1:]
			return at, nil
		},
	}
	commit := func(group string, answers ...base.Offset) (codes []kafkatype.Code) {
		ended = answers
		req := kmsg.NewPtrTxnOffsetCommitRequest()
		req.Version, req.TransactionalID, req.Group, req.ProducerID = 3, "x", group, 4
		for _, name := range []string{"t", "none"} {
			topic := kmsg.NewTxnOffsetCommitRequestTopic()
			topic.Topic = name
			p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
			p.Partition, p.Offset = 1, 5
			topic.Partitions = append(topic.Partitions, p)
			req.Topics = append(req.Topics, topic)
		}
		resp := s.Serve(t.Context(), kafka.Client{}, req).(*kmsg.TxnOffsetCommitResponse)
		for i, topic := range resp.Topics {
			require.Equal(t, req.Topics[i].Topic, topic.Topic)
			require.EqualValues(t, 1, topic.Partitions[0].Partition)
			codes = append(codes, kafkatype.Code(topic.Partitions[0].ErrorCode))
		}
		require.Empty(t, ended, "every Verify result is consumed")
		return codes
	}
	both := func(c kafkatype.Code) []kafkatype.Code { return []kafkatype.Code{c, c} }
	require.Equal(t, []kafkatype.Code{0, kafkatype.UnknownTopicOrPartition}, commit("g", 7))
	require.Equal(t, []kafkatype.Code{0, kafkatype.UnknownTopicOrPartition}, commit("g", 6, 7), "it ended between the two, and another one is open")
	require.Equal(t, both(kafkatype.InvalidTxnState), commit("g", 5, 6))
	require.Equal(t, both(kafkatype.UnknownServerError), commit("g", 6))

	for version := int16(7); version <= 9; version++ {
		for _, stable := range []bool{false, true} {
			req := kmsg.NewPtrOffsetFetchRequest()
			req.Version, req.RequireStable, req.Group = version, stable, "g"
			topic := kmsg.NewOffsetFetchRequestTopic()
			topic.Topic, topic.Partitions = "t", []int32{0, 1}
			req.Topics = append(req.Topics, topic)
			group := kmsg.NewOffsetFetchRequestGroup()
			group.Group, group.Topics = "g", []kmsg.OffsetFetchRequestGroupTopic{{Topic: "t", Partitions: []int32{0, 1}}}
			req.Groups = append(req.Groups, group)
			resp := s.Serve(t.Context(), kafka.Client{}, req).(*kmsg.OffsetFetchResponse)
			var codes []int16
			if version == 7 {
				codes = []int16{resp.Topics[0].Partitions[0].ErrorCode, resp.Topics[0].Partitions[1].ErrorCode}
			} else {
				codes = []int16{resp.Groups[0].Topics[0].Partitions[0].ErrorCode, resp.Groups[0].Topics[0].Partitions[1].ErrorCode}
			}
			want := []int16{0, 0}
			if stable {
				want[1] = int16(kafkatype.UnstableOffsetCommit)
			}
			require.Equal(t, want, codes, "version %d", version)
		}
	}
}
