package streams

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestNoOtherWriteChangesAnEvent(t *testing.T) {
	everywhere(t, onePartition, func(s *site) {
		s.append("ann", 0, "a")
		key := keyOf("ann", 1)
		raw, err := leat.OpenTable(s.ctx, s.log, topicName, leat.BytesCodec(), leat.BytesCodec(), onePartition)
		require.NoError(s, err)
		require.ErrorIs(s, raw.Put(s.ctx, key, []byte("b")), leat.ErrInvalidRecord)
		require.ErrorIs(s, raw.Delete(s.ctx, key), leat.ErrInvalidRecord)
		require.ErrorIs(s, fixture.OnlyError(raw.Topic().Produce(s.ctx, key, []byte("b"))), leat.ErrInvalidRecord)
		_, err = s.streams.Topic().Produce(s.ctx, leat.EventKey[string]{Stream: "ann", Version: 1}, "b")
		require.ErrorIs(s, err, leat.ErrInvalidRecord)
		require.ErrorContains(s, fixture.Partition(s, s.log, topicName, 0).DeleteRecords(s.ctx, 1), "event streams")

		client := s.newKafkaClient()
		for _, r := range []kgo.Record{{Key: key, Value: []byte("b")}, {Key: key}, {Key: keyOf("ann", 2), Value: []byte("b")}, {Key: []byte("ann")}} {
			r.Topic = topicName
			require.ErrorIs(s, client.ProduceSync(s.ctx, &r).FirstErr(), kerr.PolicyViolation)
		}
		s.requireStream("ann", 0, element{1, "a"})
	})
}

func TestNoSettingExposesEvents(t *testing.T) {
	everywhere(t, onePartition, func(s *site) {
		for _, alter := range []func(*leat.TopicConfig){
			func(c *leat.TopicConfig) { c.RowTTL = time.Second },
			func(c *leat.TopicConfig) { c.Table = false },
			func(c *leat.TopicConfig) { c.CleanupPolicy = leat.Delete },
		} {
			require.ErrorIs(s, s.log.AlterTopic(s.ctx, topicName, alter), leat.ErrInvalidConfig)
		}

		fixture.CreateTopic(s, s.log, "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
		client := s.newKafkaClient()
		const ofNumbers = "(Key int64, Version int64, LeatRoute [7]byte)"
		for _, c := range []struct{ topic, shape string }{{topicName, "string"}, {topicName, ofNumbers}, {"rows", ofNumbers}} {
			req := kmsg.NewPtrIncrementalAlterConfigsRequest()
			req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: c.topic,
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "leat.key.shape", Value: &c.shape}}}}
			resp, err := req.RequestWith(s.ctx, client)
			require.NoError(s, err)
			require.Equal(s, kerr.InvalidConfig.Code, resp.Resources[0].ErrorCode, c)
		}
	})
}

func TestOpenStreamsRejectsOtherTopicsAndKeys(t *testing.T) {
	standalone(t, onePartition, func(s *site) {
		text := leat.StringCodec()
		fixture.CreateTopic(s, s.log, "plain", leat.TopicConfig{})
		fixture.CreateTopic(s, s.log, "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
		replace := leat.TopicConfig{ReplaceKeyShape: "(Key string, Version int64, LeatRoute [7]byte)"}
		for name, err := range map[string]error{
			"topic":      fixture.OnlyError(leat.OpenStreams(s.ctx, s.log, "plain", text, text, onePartition)),
			"table":      fixture.OnlyError(leat.OpenStreams(s.ctx, s.log, "rows", text, text, onePartition)),
			"other keys": fixture.OnlyError(leat.OpenStreams(s.ctx, s.log, topicName, leat.IntCodec[int](), text, replace)),
			"JSON keys":  fixture.OnlyError(leat.OpenStreams(s.ctx, s.log, "new", leat.JSONCodec[string](), text, onePartition)),
			"no codec":   fixture.OnlyError(leat.OpenStreams(s.ctx, s.log, "new", leat.Codec[string]{}, text, onePartition)),
			"new TTL":    fixture.OnlyError(leat.OpenStreams(s.ctx, s.log, "new", text, text, leat.TopicConfig{RowTTL: time.Hour})),
			"later TTL":  fixture.OnlyError(open(s.ctx, s.log, leat.TopicConfig{RowTTL: time.Hour})),
			"as a table": fixture.OnlyError(leat.OpenTable(s.ctx, s.log, topicName, text, text, onePartition)),
		} {
			require.ErrorIs(s, err, leat.ErrInvalidConfig, name)
		}
	})
}
