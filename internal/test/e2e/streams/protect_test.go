package streams

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/mirror"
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

// startMirror copies the streams of s to another Log until the test ends.
func startMirror(s *site, to *leat.Log) *mirror.Mirror {
	m, err := mirror.New(mirror.Local(s.log), mirror.Local(to), mirror.Config{Name: "copy", Topics: map[string]string{topicName: topicName}, Logger: discard})
	require.NoError(s, err)
	done := make(chan struct{})
	s.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		_ = m.Run(s.ctx) // Flush reports its errors
	}()
	return m
}

func TestMirrorCopiesStreamsAndTheirDeletions(t *testing.T) {
	standalone(t, fourPartitions, func(source *site) {
		target := newSite(source.T, leattest.New(source.T, quiet), leat.TopicConfig{Partitions: 7})
		source.append("ann", 0, "a", "b")
		source.append("bob", 0, "c")
		m := startMirror(source, target.log)
		require.NoError(source, m.Flush(source.ctx))
		target.requireStream("ann", 0, element{1, "a"}, element{2, "b"})

		elements := target.follow("ann", 2)
		source.delete("ann")
		source.append("ann", 3, "d")
		require.NoError(source, m.Flush(source.ctx))
		require.Equal(source, []element{{3, ""}, {4, "d"}}, receive(elements))
		require.Equal(source, 2, storedEvents(source.T, target.log))
		target.append("bob", 1, "after a failover")
	})
}

func TestMirrorCreatesATopicWithStreams(t *testing.T) {
	standalone(t, fourPartitions, func(source *site) {
		l := leattest.New(source.T, quiet)
		source.append("ann", 0, "a")
		require.NoError(source, startMirror(source, l).Flush(source.ctx))
		newSite(source.T, l, leat.TopicConfig{}).requireStream("ann", 0, element{1, "a"})
	})
}

func TestMirrorReplacesNoEventOfItsTarget(t *testing.T) {
	standalone(t, onePartition, func(source *site) {
		target := newSite(source.T, leattest.New(source.T, quiet), onePartition)
		target.append("ann", 0, "same", "own")
		source.append("ann", 0, "same")
		m := startMirror(source, target.log)
		require.NoError(source, m.Flush(source.ctx))

		source.append("ann", 1, "other")
		ctx, cancel := context.WithTimeout(source.ctx, time.Minute)
		defer cancel()
		require.ErrorIs(source, m.Flush(ctx), kerr.PolicyViolation)
		target.requireStream("ann", 0, element{1, "same"}, element{2, "own"})
	})
}
