package remote

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// pendingUpload is the special timestamp of KIP-1023.
const pendingUpload = -6

// unordered has the timestamps of three batches, in milliseconds after the start of a test.
var unordered = [][]int64{{10, 900, 500, 20}, {30, 400, 40, 50}, {60, 300, 70, 80}}

// produceUnordered writes unordered to the topic "s", and returns the time that its timestamps count from.
func produceUnordered(t *testing.T, k *kgo.Client) (began int64) {
	began = time.Now().Add(-time.Second).UnixMilli()
	for _, batch := range unordered {
		for _, ms := range batch {
			k.Produce(t.Context(), &kgo.Record{Topic: "s", Value: make([]byte, 1000), Timestamp: time.UnixMilli(began + ms)}, nil)
		}
		require.NoError(t, k.Flush(t.Context()))
	}
	return began
}

func listOffset(t *testing.T, k *kgo.Client, timestamp int64) (kmsg.ListOffsetsResponseTopicPartition, error) {
	req, p := kmsg.NewPtrListOffsetsRequest(), kmsg.NewListOffsetsRequestTopicPartition()
	p.Timestamp = timestamp
	req.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: "s", Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
	resp, err := req.RequestWith(t.Context(), k)
	require.NoError(t, err)
	return resp.Topics[0].Partitions[0], kerr.ErrorForCode(resp.Topics[0].Partitions[0].ErrorCode)
}

// requireLookups compares every kind of lookup with unordered, from start on. The records below local are tiered, and
// local is -1 if the topic is not.
func requireLookups(t *testing.T, l *leat.Log, k *kgo.Client, began, start, local int64) {
	const end = 12
	firstAt := func(ms int64) int64 {
		for at := start; at < end; at++ {
			if unordered[at/4][at%4] >= ms {
				return at
			}
		}
		return -1
	}
	var largest int64
	var largestTime time.Time
	for at := start; at < end; at++ {
		largest = max(largest, unordered[at/4][at%4])
		largestTime = time.UnixMilli(began + largest)
	}
	infos, err := fixture.Topic(t, l, "s").PartitionInfos(t.Context())
	require.NoError(t, err)
	require.Equal(t, largestTime, infos[0].MaxTimestamp, "from %d", start)
	p := fixture.Partition(t, l, "s", 0)
	info, err := p.Info(t.Context())
	require.NoError(t, err)
	require.Equal(t, largestTime, info.MaxTimestamp, "from %d", start)

	want := map[int64]int64{latest: end, earliest: start, maxTimestamp: firstAt(largest), earliestLocal: max(start, local), latestTiered: -1, pendingUpload: -1}
	if local >= 0 {
		want[pendingUpload] = max(start, local)
	}
	if local > start {
		want[latestTiered] = local - 1
	}
	for _, ms := range []int64{0, 25, 75, 350, 450, 600, 1000} {
		want[began+ms] = firstAt(ms)
		at, _, err := p.OffsetForTime(t.Context(), time.UnixMilli(began+ms))
		require.NoError(t, err)
		require.EqualValues(t, (firstAt(ms)+end+1)%(end+1), at, "%d ms from %d; the end if there is no record", ms, start)
	}
	for timestamp, offset := range want {
		got, err := listOffset(t, k, timestamp)
		require.NoError(t, err)
		require.Equal(t, offset, got.Offset, "timestamp %d from %d", timestamp, start)
	}
}

func TestOffsetLookupsAfterDeleteRecords(t *testing.T) {
	for name, c := range map[string]struct {
		config leat.TopicConfig
		local  int64
	}{
		"local":        {leat.TopicConfig{}, -1},
		"not uploaded": {leat.TopicConfig{RemoteStorage: true}, 0},
		"tiered":       {allTiered, 12},
	} {
		for _, path := range []string{"open", "reopened", "dialed", "cluster"} {
			if path != "open" && name != "tiered" {
				continue
			}
			t.Run(fmt.Sprint(name, "/", path), func(t *testing.T) {
				bubble(t, func(t *testing.T, b *leattest.Bucket) {
					var m *machine
					var l *leat.Log
					var k *kgo.Client
					if path == "cluster" {
						cluster := tieredCluster(t, b)
						l = cluster.Node(1)
						k = fixture.NewKafkaClient(t, cluster.ClientAddrs()[0], kgo.Dialer(cluster.Dial), kgo.ManualFlushing())
					} else {
						m = newMachine(t, b, "a").start()
						l, k = m.Log, kafkaClient(t, m.Log, kgo.ManualFlushing())
					}
					if path == "dialed" {
						l = leattest.Dial(t, l)
					}
					fixture.CreateTopic(t, l, "s", c.config)
					began := produceUnordered(t, k)
					if path == "cluster" { // only batches that have left the Raft log are tiered
						_, err := l.Erase(t.Context(), nil)
						require.NoError(t, err)
					}
					time.Sleep(time.Minute)
					for _, start := range []int64{0, 1, 2, 3, 4, 6, 10, 12} {
						require.NoError(t, fixture.Partition(t, l, "s", 0).DeleteRecords(t.Context(), leat.Offset(start)))
						if path == "reopened" {
							k.Close()
							m.stop()
							l, k = m.start().Log, kafkaClient(t, m.Log)
						}
						requireLookups(t, l, k, began, start, c.local)
					}
				})
			})
		}
	}
}

func TestMaxTimestampIsUnknownWithoutTheBucket(t *testing.T) {
	bubble(t, func(t *testing.T, b *leattest.Bucket) {
		m := newMachine(t, b, "a").start()
		topic := fixture.CreateTopic(t, m.Log, "s", allTiered)
		k, p := kafkaClient(t, m.Log, kgo.ManualFlushing(), kgo.RequestRetries(0)), fixture.Partition(t, m.Log, "s", 0)
		produceUnordered(t, k)
		time.Sleep(time.Minute)
		m.bucket.SetFault(onDownload(func(context.Context) error { return errDown }))
		require.NoError(t, p.DeleteRecords(t.Context(), 2))
		_, err := listOffset(t, k, maxTimestamp)
		require.ErrorIs(t, err, kerr.KafkaStorageError)
		_, err = p.Info(t.Context())
		require.ErrorContains(t, err, errDown.Error())
		_, err = topic.StoredPartitionInfos(t.Context())
		require.NoError(t, err, "metrics need no download")

		require.NoError(t, p.DeleteRecords(t.Context(), 4))
		_, err = p.Info(t.Context())
		require.NoError(t, err, "the log starts with a whole batch")
	})
}
