package kafka

import (
	"net"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// This test requests the sizes and offsets of unopened partitions, and compares them with the
// results once the partitions are open.
func TestMonitoringOpensNoPartitions(t *testing.T) {
	cfg := seam.With(leat.Config{}, seam.Machine{FS: vfs.NewMem()})
	l, err := leat.Open(t.Context(), cfg)
	require.NoError(t, err)
	const partitions = 5
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{Partitions: partitions})
	store := func(l *leat.Log, partition int32) {
		t.Helper()
		p, err := l.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		for range 3 {
			p.Produce(t.Context(), leat.Record{Topic: "t", Partition: partition, Value: []byte("v")}, nil)
		}
		require.NoError(t, p.Close())
	}
	for i, trim := range []leat.Offset{0, 1, 3} { // the others have never had a record
		store(l, int32(i))
		require.NoError(t, fixture.Partition(t, l, "t", int32(i)).DeleteRecords(t.Context(), trim))
	}
	require.NoError(t, l.Close())

	l = fixture.Open(t, cfg)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- l.ServeKafka(t.Context(), ln) }()
	t.Cleanup(func() { require.NoError(t, <-ended) })
	c := kafkatest.Dial(t, ln.Addr().String())
	type known struct {
		Start, End   int64
		StartEpoch   int32
		EndEpoch     int32
		Bytes        int64
		StartC, EndC int16
		OfATime      kmsg.ListOffsetsResponseTopicPartition // for partitions without records
	}
	ask := func() []known {
		t.Helper()
		out := make([]known, partitions)
		for _, timestamp := range []int64{-2, -1, 0} {
			req := kmsg.NewPtrListOffsetsRequest()
			req.Version = 7
			rt := kmsg.NewListOffsetsRequestTopic()
			rt.Topic = "t"
			for i := range int32(partitions) {
				if timestamp == 0 && i < 2 {
					continue
				}
				rp := kmsg.NewListOffsetsRequestTopicPartition()
				rp.Partition, rp.Timestamp = i, timestamp
				rt.Partitions = append(rt.Partitions, rp)
			}
			req.Topics = append(req.Topics, rt)
			for _, p := range c.RoundTrip(req).(*kmsg.ListOffsetsResponse).Topics[0].Partitions {
				o := &out[p.Partition]
				switch timestamp {
				case -2:
					o.Start, o.StartEpoch, o.StartC = p.Offset, p.LeaderEpoch, p.ErrorCode
				case -1:
					o.End, o.EndEpoch, o.EndC = p.Offset, p.LeaderEpoch, p.ErrorCode
				default:
					o.OfATime = p
				}
			}
		}
		dirs := kmsg.NewPtrDescribeLogDirsRequest()
		dirs.Version = 4
		for _, p := range c.RoundTrip(dirs).(*kmsg.DescribeLogDirsResponse).Dirs[0].Topics[0].Partitions {
			out[p.Partition].Bytes = p.Size
		}
		return out
	}
	resting := ask()
	require.Equal(t, resting, ask())
	require.Zero(t, fixture.Store(l).Metrics().PartitionsOpened)
	for i, want := range [partitions][2]int64{{0, 3}, {1, 3}, {3, 3}} {
		require.Equal(t, want, [2]int64{resting[i].Start, resting[i].End}, i)
		require.Equal(t, i < 2, resting[i].Bytes > 0, i)
	}
	for i := range int32(partitions) {
		fixture.Bounds(t, fixture.Topic(t, l, "t"), i)
	}
	require.EqualValues(t, partitions, fixture.Store(l).Metrics().PartitionsOpened)
	require.Equal(t, resting, ask())
	store(l, 4)
	require.EqualValues(t, 3, ask()[4].End)
}
