package kafka

import (
	"crypto/tls"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

func TestBadFrames(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log, leat.WithKafkaLimits(leat.KafkaLimits{RequestTimeout: 300 * time.Millisecond,
		RequestBytes: 1 << 20, FetchBytes: 1 << 20, MemoryBytes: 4 << 20}))
	size := func(n uint32) []byte { return binary.BigEndian.AppendUint32(nil, n) }
	versions := kmsg.NewPtrApiVersionsRequest()
	closes := map[string][]byte{
		"length 0":         size(0),
		"length -1":        size(0xffffffff),
		"length max":       size(0x7fffffff),
		"length limit+1":   size(1<<20 + 1),
		"partial length":   {0, 0},
		"partial frame":    append(size(100), 0, 18, 0, 0),
		"HTTP":             []byte("GET / HTTP/1.1\r\nHost: leat\r\n\r\n"),
		"unknown API":      append(size(10), 0x7f, 0xff, 0, 0, 0, 0, 0, 1, 0xff, 0xff),
		"negative API":     append(size(10), 0xff, 0xff, 0, 0, 0, 0, 0, 1, 0xff, 0xff),
		"unknown version":  append(size(10), 0, 3, 0, 99, 0, 0, 0, 1, 0xff, 0xff),
		"negative version": append(size(10), 0, 3, 0xff, 0xff, 0, 0, 0, 1, 0xff, 0xff),
		"tag count 2^32-1": append(size(15), 0, 18, 0, 3, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x0f),
		"array of max":     append(size(14), 0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0x7f, 0xff, 0xff, 0xff),
		"array of -2":      append(size(14), 0, 3, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe),
		// Metadata v12 has compact arrays, which encode the count plus one.
		"overlong varint":                     append(size(22), 0, 3, 0, 12, 0, 0, 0, 1, 0xff, 0xff, 0, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 0x80, 1),
		"array of as many as there are bytes": append(size(20), 0, 3, 0, 12, 0, 0, 0, 1, 0xff, 0xff, 0, 9, 0, 0, 0, 0, 0, 0, 0, 0),
		// OffsetFetch v1: a group and an array of one topic, whose partition array has the maximum
		// count.
		"array of max in an array": append(size(24), 0, 9, 0, 1, 0, 0, 0, 1, 0xff, 0xff, 0, 1, 'g', 0, 0, 0, 1, 0, 1, 't', 0x7f, 0xff, 0xff, 0xff),
		"nothing":                  nil,
	}
	kafkatest.WithGoodClient(t, addr, "t", kafkatest.MaxHeapGrowth, func() {
		zeros := kafkatest.Dial(t, addr) // an empty Produce with acks=0; trailing bytes are ignored
		_, err := zeros.Write(append(size(64), make([]byte, 64)...))
		require.NoError(t, err)
		require.NotEmpty(t, zeros.RoundTrip(kmsg.NewPtrApiVersionsRequest()).(*kmsg.ApiVersionsResponse).ApiKeys)

		var wg sync.WaitGroup
		for name, in := range closes {
			c := kafkatest.Dial(t, addr)
			wg.Go(func() {
				_, err := c.Write(in)
				if err == nil {
					_, err = io.Copy(io.Discard, c)
				}
				var timeout net.Error
				if errors.As(err, &timeout) && timeout.Timeout() {
					t.Errorf("%s: the connection stays open", name)
				}
			})
		}
		wg.Go(func() { // one byte at a time
			c := kafkatest.Dial(t, addr)
			for _, b := range kafkatest.Frame(versions) {
				if _, err := c.Write([]byte{b}); err != nil {
					return
				}
				time.Sleep(60 * time.Millisecond)
			}
			n, err := c.Read(make([]byte, 1))
			var timeout net.Error
			if n > 0 || errors.As(err, &timeout) && timeout.Timeout() {
				t.Errorf("one byte at a time, slower than Limits.RequestTimeout: the connection stays open (%d bytes, %v)", n, err)
			}
		})
		wg.Go(func() { // TLS on a plaintext port
			c := kafkatest.Dial(t, addr)
			if err := tls.Client(c, &tls.Config{InsecureSkipVerify: true}).Handshake(); err == nil {
				t.Error("TLS on a plaintext port succeeds")
			}
		})
		wg.Wait()
	})
}

// An unknown ApiVersions version gets a response, and the connection stays open.
func TestUnknownApiVersions(t *testing.T) {
	addr := leattest.ServeKafka(t, leattest.New(t))
	c := kafkatest.Dial(t, addr)
	_, err := c.Write([]byte{0, 0, 0, 12, 0, 18, 0, 99, 0, 0, 0, 1, 0, 0, 0, 0})
	require.NoError(t, err)
	resp := kmsg.NewPtrApiVersionsResponse()
	require.NoError(t, resp.ReadFrom(c.ReceiveBody()))
	require.EqualValues(t, 35, resp.ErrorCode)
	require.Len(t, resp.ApiKeys, 1)
	req := kmsg.NewPtrApiVersionsRequest()
	req.Version = resp.ApiKeys[0].MaxVersion
	require.Zero(t, c.RoundTrip(req).(*kmsg.ApiVersionsResponse).ErrorCode)
}

// In every API, an invalid name gets Kafka's error and creates nothing.
func TestBadNames(t *testing.T) {
	log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) { c.AutoCreateTopics = true }))
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	c := kafkatest.Dial(t, addr)
	kafkatest.WithGoodClient(t, addr, "t", kafkatest.MaxHeapGrowth, func() {
		for _, name := range []string{"\xff\xfe", "a\x00b", "../t", "..", "a/b", "", "t ", strings.Repeat("x", 250), strings.Repeat("x", 32_000)} {
			create := kmsg.NewPtrCreateTopicsRequest()
			topic := kmsg.NewCreateTopicsRequestTopic()
			topic.Topic, topic.NumPartitions, topic.ReplicationFactor = name, 1, 1
			create.Version, create.Topics = 4, append(create.Topics, topic)
			code := c.RoundTrip(create).(*kmsg.CreateTopicsResponse).Topics[0].ErrorCode
			require.ErrorIs(t, kerr.ErrorForCode(code), kerr.InvalidTopicException, "CreateTopics of %.20q", name)

			for _, create := range []bool{true, false} {
				meta := kmsg.NewPtrMetadataRequest()
				meta.Version, meta.AllowAutoTopicCreation = 8, create
				meta.Topics = append(meta.Topics, kmsg.MetadataRequestTopic{Topic: &name})
				code = c.RoundTrip(meta).(*kmsg.MetadataResponse).Topics[0].ErrorCode
				require.ErrorIs(t, kerr.ErrorForCode(code), kerr.InvalidTopicException, "Metadata of %.20q", name)
			}

			fetch := kmsg.NewPtrListOffsetsRequest()
			fetch.Version = 5
			fetch.Topics = append(fetch.Topics, kmsg.ListOffsetsRequestTopic{Topic: name, Partitions: []kmsg.ListOffsetsRequestTopicPartition{{Timestamp: -1}}})
			code = c.RoundTrip(fetch).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0].ErrorCode
			require.ErrorIs(t, kerr.ErrorForCode(code), kerr.UnknownTopicOrPartition, "ListOffsets of %.20q", name)
		}
		commit := func(group, metadata string) error {
			req := kmsg.NewPtrOffsetCommitRequest()
			req.Version, req.Group, req.Generation = 7, group, -1
			req.Topics = append(req.Topics, kmsg.OffsetCommitRequestTopic{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: 1, LeaderEpoch: -1, Metadata: &metadata}}})
			return kerr.ErrorForCode(c.RoundTrip(req).(*kmsg.OffsetCommitResponse).Topics[0].Partitions[0].ErrorCode)
		}
		for _, group := range []string{"\xff\xfe", "a\x00b"} {
			require.ErrorIs(t, commit(group, ""), kerr.InvalidGroupID, "%q", group)
		}
		require.ErrorIs(t, commit("g", strings.Repeat("x", 32_000)), kerr.OffsetMetadataTooLarge)
		require.NoError(t, commit("../g", ""), "a group may have any name")
		require.NoError(t, commit("", ""), "the empty group ID is allowed for consumers without a group")
	})
	topics, err := log.Topics(t.Context())
	require.NoError(t, err)
	require.Len(t, topics, 2) // t and __consumer_offsets
}

// Duplicate entries in a request appear once in the response.
func TestRepeatedNames(t *testing.T) {
	log := leattest.New(t)
	_, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: 100})
	require.NoError(t, err)
	c := kafkatest.Dial(t, leattest.ServeKafka(t, log))
	name := "t"
	meta := kmsg.NewPtrMetadataRequest()
	meta.Version = 12
	fetch := kmsg.NewPtrFetchRequest()
	fetch.Version, fetch.MaxWaitMillis = 11, 10
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Version = 5
	configs := kmsg.NewPtrDescribeConfigsRequest()
	configs.Version = 4
	ft := kmsg.NewFetchRequestTopic()
	ft.Topic = name
	for range 20_000 {
		mt := kmsg.NewMetadataRequestTopic()
		mt.Topic = &name
		meta.Topics = append(meta.Topics, mt)
		fp := kmsg.NewFetchRequestTopicPartition()
		ft.Partitions = append(ft.Partitions, fp)
		ct := kmsg.NewCreateTopicsRequestTopic()
		ct.Topic = "twice"
		create.Topics = append(create.Topics, ct)
		cr := kmsg.NewDescribeConfigsRequestResource()
		cr.ResourceType, cr.ResourceName = kmsg.ConfigResourceTypeTopic, name
		configs.Resources = append(configs.Resources, cr)
	}
	fetch.Topics = append(fetch.Topics, ft)
	require.Len(t, c.RoundTrip(meta).(*kmsg.MetadataResponse).Topics, 1)
	require.Len(t, c.RoundTrip(configs).(*kmsg.DescribeConfigsResponse).Resources, 1)
	created := c.RoundTrip(create).(*kmsg.CreateTopicsResponse).Topics
	require.Len(t, created, 1)
	require.EqualValues(t, 42, created[0].ErrorCode)
	parts := c.RoundTrip(fetch).(*kmsg.FetchResponse).Topics[0].Partitions
	require.Len(t, parts, 1)
	require.Zero(t, parts[0].ErrorCode)
}
