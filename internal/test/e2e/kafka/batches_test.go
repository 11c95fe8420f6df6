package kafka

import (
	"bytes"
	"encoding/binary"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

// sealed returns a batch of n records, modified by change and resealed.
func sealed(t testing.TB, codec recordbatch.Codec, n int, change func(b []byte)) []byte {
	var b recordbatch.Builder
	b.Reset(nil)
	for range n {
		require.NoError(t, b.Append(time.Now().UnixMilli(), []byte("k"), []byte("v"), nil))
	}
	batch, err := b.Finish(recordbatch.FinishOptions{Codec: codec, ProducerID: -1})
	require.NoError(t, err)
	batch = bytes.Clone(batch)
	if change != nil {
		change(batch)
		recordbatch.Reseal(batch)
	}
	return batch
}

func TestBadBatches(t *testing.T) {
	testenv.Sequential(t)
	log := leattest.New(t)
	const maxMessage = 6 << 20 // snappy compresses 100 MiB of zeros to 4.7 MiB
	topic, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 2, MaxMessageBytes: maxMessage})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	set16 := func(at int, v uint16) func([]byte) {
		return func(b []byte) { binary.BigEndian.PutUint16(b[at:], v) }
	}
	set32 := func(at int, v uint32) func([]byte) {
		return func(b []byte) { binary.BigEndian.PutUint32(b[at:], v) }
	}
	good := sealed(t, recordbatch.None, 3, nil)
	flipped := bytes.Clone(good)
	flipped[len(flipped)-1] ^= 1
	resized := func(b []byte) []byte {
		binary.BigEndian.PutUint32(b[8:], uint32(len(b)-12))
		recordbatch.Reseal(b)
		return b
	}
	type badBatch struct {
		name  string
		batch []byte
		want  error
	}
	cases := []badBatch{
		{"nothing", nil, kerr.InvalidRecord},
		{"less than a header", good[:40], kerr.CorruptMessage},
		{"cut short", good[:len(good)-1], kerr.CorruptMessage},
		{"a wrong CRC", flipped, kerr.CorruptMessage},
		{"two batches", append(bytes.Clone(good), good...), kerr.InvalidRecord},
		{"magic 0", sealed(t, recordbatch.None, 1, func(b []byte) { b[16] = 0 }), kerr.UnsupportedForMessageFormat},
		{"magic 1", sealed(t, recordbatch.None, 1, func(b []byte) { b[16] = 1 }), kerr.UnsupportedForMessageFormat},
		{"magic 9", sealed(t, recordbatch.None, 1, func(b []byte) { b[16] = 9 }), kerr.UnsupportedForMessageFormat},
		{"a wrong count", sealed(t, recordbatch.None, 3, set32(57, 2)), kerr.InvalidRecord},
		{"a negative count", sealed(t, recordbatch.None, 3, set32(57, 0xffffffff)), kerr.CorruptMessage},
		{"a huge count", sealed(t, recordbatch.None, 3, set32(57, 0x7fffffff)), kerr.CorruptMessage},
		{"a negative delta", sealed(t, recordbatch.None, 3, set32(23, 0xffffffff)), kerr.CorruptMessage},
		{"a control batch", sealed(t, recordbatch.None, 1, set16(21, 1<<5)), kerr.InvalidRecord},
		{"a transactional batch", sealed(t, recordbatch.None, 1, set16(21, 1<<4)), kerr.TransactionalIDAuthorizationFailed},
		{"codec 7", sealed(t, recordbatch.None, 1, set16(21, 7)), kerr.UnsupportedCompressionType},
		{"no sequence", sealed(t, recordbatch.None, 1, func(b []byte) { recordbatch.SetProducer(b, 5, 0, -1) }), kerr.InvalidRecord},
		{"too large", sealed(t, recordbatch.None, maxMessage/9, nil), kerr.MessageTooLarge},
	}
	for _, codec := range []recordbatch.Codec{recordbatch.Gzip, recordbatch.Snappy, recordbatch.LZ4, recordbatch.Zstd} {
		var b recordbatch.Builder
		b.Reset(nil)
		require.NoError(t, b.Append(time.Now().UnixMilli(), nil, make([]byte, 100<<20), nil))
		bomb, err := b.Finish(recordbatch.FinishOptions{Codec: codec, ProducerID: -1})
		require.NoError(t, err)
		bomb = bytes.Clone(bomb) // drop b's large buffer
		require.Less(t, len(bomb), maxMessage, "%v: the compressed size alone would be rejected", codec)
		some := sealed(t, codec, 50, nil)
		cases = append(cases,
			badBatch{codec.String() + ", a bomb", bomb, kerr.MessageTooLarge},
			badBatch{codec.String() + ", cut short", resized(bytes.Clone(some[:len(some)-5])), kerr.CorruptMessage},
			badBatch{codec.String() + ", more behind", resized(append(bytes.Clone(some), "more"...)), kerr.CorruptMessage})
	}
	c := kafkatest.Dial(t, addr)
	produce := func(acks int16, partition int32, batch []byte) *kmsg.ProduceRequest {
		req := kmsg.NewPtrProduceRequest()
		req.Version, req.Acks, req.TimeoutMillis = 9, acks, 1000
		rt := kmsg.NewProduceRequestTopic()
		rt.Topic = "t"
		rp := kmsg.NewProduceRequestTopicPartition()
		rp.Partition, rp.Records = partition, batch
		ok := kmsg.NewProduceRequestTopicPartition()
		ok.Partition, ok.Records = 0, bytes.Clone(good)
		rt.Partitions = append(rt.Partitions, ok, rp)
		req.Topics = append(req.Topics, rt)
		return req
	}
	// A decompression bomb expands up to the limit, in one buffer per processor.
	unpacked := int64(runtime.GOMAXPROCS(0)) * recordbatch.DefaultMaxDecompressedBytes
	kafkatest.WithGoodClient(t, addr, "t", unpacked+kafkatest.MaxHeapGrowth, func() {
		for _, tt := range cases {
			resp := c.RoundTrip(produce(-1, 1, tt.batch)).(*kmsg.ProduceResponse)
			ps := resp.Topics[0].Partitions
			require.ErrorIs(t, kerr.ErrorForCode(ps[1].ErrorCode), tt.want, tt.name)
			require.Zero(t, ps[0].ErrorCode, "%s: the other partition failed too", tt.name)
			require.NotNil(t, ps[1].ErrorMessage)
		}
		for partition, want := range map[int32]error{-1: kerr.UnknownTopicOrPartition, 2: kerr.UnknownTopicOrPartition, 1 << 30: kerr.UnknownTopicOrPartition} {
			resp := c.RoundTrip(produce(-1, partition, good)).(*kmsg.ProduceResponse)
			require.ErrorIs(t, kerr.ErrorForCode(resp.Topics[0].Partitions[1].ErrorCode), want)
		}
		resp := c.RoundTrip(produce(7, 1, good)).(*kmsg.ProduceResponse)
		require.ErrorIs(t, kerr.ErrorForCode(resp.Topics[0].Partitions[1].ErrorCode), kerr.InvalidRequiredAcks)
		old := produce(-1, 1, good)
		old.Version = 2
		resp = c.RoundTrip(old).(*kmsg.ProduceResponse)
		require.ErrorIs(t, kerr.ErrorForCode(resp.Topics[0].Partitions[1].ErrorCode), kerr.UnsupportedVersion)

		// With acks=0 there is no response, so the connection is closed.
		_, err := c.Write(kafkatest.Frame(produce(0, 1, flipped)))
		require.NoError(t, err)
		c.AwaitClosed()
	})
	p, err := topic.Partition(1)
	require.NoError(t, err)
	info, err := p.Info(t.Context())
	require.NoError(t, err)
	require.Less(t, info.HighWatermark, leat.Offset(1_000_000)) // only what the good client wrote
}

// An idempotent producer's retry gets its original offset. A sequence gap and a stale epoch are
// rejected.
func TestSequences(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	c := kafkatest.Dial(t, leattest.ServeKafka(t, log))
	init := kmsg.NewPtrInitProducerIDRequest()
	init.Version = 4
	id := c.RoundTrip(init).(*kmsg.InitProducerIDResponse)
	require.Zero(t, id.ErrorCode)
	other := c.RoundTrip(init).(*kmsg.InitProducerIDResponse)
	require.NotEqual(t, id.ProducerID, other.ProducerID)
	name := "tx"
	init.TransactionalID = &name
	require.NotZero(t, c.RoundTrip(init).(*kmsg.InitProducerIDResponse).ErrorCode)
	for i, tt := range []struct {
		epoch  int16
		seq    int32
		offset int64
		want   error
	}{
		{1, 0, 0, nil}, {1, 2, 2, nil}, {1, 0, 0, nil}, {1, 2, 2, nil},
		{1, 6, -1, kerr.OutOfOrderSequenceNumber}, {0, 4, -1, kerr.InvalidProducerEpoch}, {1, 4, 4, nil}, {2, 0, 6, nil},
	} {
		req := kmsg.NewPtrProduceRequest()
		req.Version, req.Acks = 11, -1
		rt := kmsg.NewProduceRequestTopic()
		rt.Topic = "t"
		rp := kmsg.NewProduceRequestTopicPartition()
		rp.Records = sealed(t, recordbatch.None, 2, func(b []byte) { recordbatch.SetProducer(b, id.ProducerID, tt.epoch, tt.seq) })
		rt.Partitions = append(rt.Partitions, rp)
		req.Topics = append(req.Topics, rt)
		got := c.RoundTrip(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
		if tt.want == nil {
			require.Zero(t, got.ErrorCode, "step %d", i)
		} else {
			require.ErrorIs(t, kerr.ErrorForCode(got.ErrorCode), tt.want, "step %d", i)
		}
		require.Equal(t, tt.offset, got.BaseOffset, "step %d", i)
	}
}

// A Produce response lists each record rejected for its timestamp, with the reason (KIP-467), and a
// retry gets the stored append time. Records from before 1970 are stored and found.
func TestTimestamps(t *testing.T) {
	log := leattest.New(t)
	ctx := kafkatest.Context(t)
	for name, cfg := range map[string]leat.TopicConfig{
		"plain": {}, "recent": {MessageTimestampBeforeMax: time.Hour}, "dated": {TimestampType: leat.LogAppendTime},
	} {
		_, err := log.CreateTopic(ctx, name, cfg)
		require.NoError(t, err)
	}
	c := kafkatest.Dial(t, leattest.ServeKafka(t, log))
	produce := func(topic string, times ...int64) kmsg.ProduceResponseTopicPartition {
		var b recordbatch.Builder
		for _, ms := range times {
			require.NoError(t, b.Append(ms, nil, []byte("v"), nil))
		}
		batch, err := b.Finish(recordbatch.FinishOptions{ProducerID: 7})
		require.NoError(t, err)
		req := kmsg.NewPtrProduceRequest()
		req.Version, req.Acks, req.TimeoutMillis = 9, -1, 10_000
		rt, rp := kmsg.NewProduceRequestTopic(), kmsg.NewProduceRequestTopicPartition()
		rt.Topic, rp.Records = topic, batch
		rt.Partitions = append(rt.Partitions, rp)
		req.Topics = append(req.Topics, rt)
		return c.RoundTrip(req).(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	}
	now := time.Now().UnixMilli()
	p := produce("recent", now, 5, now, -6, -1)
	require.Equal(t, kerr.InvalidTimestamp.Code, p.ErrorCode)
	require.Len(t, p.ErrorRecords, 2)
	for i, want := range []int32{1, 3} {
		require.Equal(t, want, p.ErrorRecords[i].RelativeOffset)
		require.Contains(t, *p.ErrorRecords[i].ErrorMessage, "is out of range")
	}

	first := produce("dated", 5, 6)
	require.Zero(t, first.ErrorCode)
	require.GreaterOrEqual(t, first.LogAppendTime, now)
	for time.Now().UnixMilli() == first.LogAppendTime { // wait for the clock to advance
	}
	retry := produce("dated", 5, 6)
	require.Equal(t, first.BaseOffset, retry.BaseOffset)
	require.Equal(t, first.LogAppendTime, retry.LogAppendTime)

	require.Zero(t, produce("plain", -5000, -3000).ErrorCode)
	producer, err := log.NewProducer()
	require.NoError(t, err)
	old := time.Date(1950, 1, 1, 0, 0, 0, 0, time.UTC)
	m, err := producer.ProduceSync(ctx, leat.Record{Topic: "plain", Timestamp: old})
	require.NoError(t, err)
	require.True(t, old.Equal(m[0].Timestamp))
	topic, err := log.Topic(ctx, "plain")
	require.NoError(t, err)
	part, err := topic.Partition(0)
	require.NoError(t, err)
	for ms, want := range map[int64]leat.Offset{-6000: 0, -4000: 1, -3000: 1, -2000: 3} {
		at, _, err := part.OffsetForTime(ctx, time.UnixMilli(ms))
		require.NoError(t, err)
		require.Equal(t, want, at, "%d ms", ms)
	}
}

// A topic's compression.type and LogAppendTime apply to every client's batches.
func TestTopicRules(t *testing.T) {
	log := leattest.New(t)
	ctx := kafkatest.Context(t)
	_, err := log.CreateTopic(ctx, "packed", leat.TopicConfig{Compression: leat.Zstd})
	require.NoError(t, err)
	_, err = log.CreateTopic(ctx, "dated", leat.TopicConfig{TimestampType: leat.LogAppendTime})
	require.NoError(t, err)
	_, err = log.CreateTopic(ctx, "compacted", leat.TopicConfig{CleanupPolicy: leat.Compact})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	long := time.Now().Add(-365 * 24 * time.Hour).Truncate(time.Millisecond)
	p := kafkatest.Client(t, addr, kgo.ProducerBatchCompression(kgo.GzipCompression()))
	for _, topic := range []string{"packed", "dated", "packed"} {
		r := &kgo.Record{Topic: topic, Key: []byte("k"), Value: make([]byte, 5000), Timestamp: long,
			Headers: []kgo.RecordHeader{{Key: "h", Value: []byte("v")}}}
		require.NoError(t, p.ProduceSync(ctx, r).FirstErr())
	}
	require.Error(t, p.ProduceSync(ctx, &kgo.Record{Topic: "compacted", Value: []byte("no key")}).FirstErr())

	c := kafkatest.Client(t, addr, kgo.ConsumeTopics("packed", "dated"), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	for _, r := range kafkatest.Consume(ctx, t, c, 3) {
		require.Equal(t, "k", string(r.Key))
		require.Len(t, r.Value, 5000)
		require.Equal(t, "h", r.Headers[0].Key)
		if r.Topic == "dated" {
			require.WithinDuration(t, time.Now(), r.Timestamp, time.Minute)
			require.EqualValues(t, 1, r.Attrs.TimestampType())
			continue
		}
		require.True(t, long.Equal(r.Timestamp))
		require.EqualValues(t, recordbatch.Zstd, r.Attrs.CompressionType())
	}
}

// A lookup by timestamp works in a batch that was written in-process and exceeds the listener's
// decompression limit.
func TestListOffsetsByTimeInLargeBatch(t *testing.T) {
	ctx := kafkatest.Context(t)
	log := leattest.New(t)
	_, err := log.CreateTopic(ctx, "t", leat.TopicConfig{MaxMessageBytes: 100 << 20})
	require.NoError(t, err)
	p, err := log.NewProducer(leat.WithCompression(leat.Zstd), leat.WithBufferBytes(128<<20))
	require.NoError(t, err)
	at := time.UnixMilli(1_000_000)
	_, err = p.ProduceSync(ctx, leat.Record{Topic: "t", Timestamp: at, Value: make([]byte, recordbatch.DefaultMaxDecompressedBytes+1)})
	require.NoError(t, err)
	require.NoError(t, p.Close())
	adm := kadm.NewClient(kafkatest.Client(t, leattest.ServeKafka(t, log)))
	offsets, err := adm.ListOffsetsAfterMilli(ctx, at.UnixMilli(), "t")
	require.NoError(t, err)
	found, ok := offsets.Lookup("t", 0)
	require.True(t, ok)
	require.NoError(t, found.Err)
	require.Equal(t, at.UnixMilli(), found.Timestamp)
}
