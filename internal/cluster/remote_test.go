package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// nodesOf returns the nodes with replicas of a partition, in metadata order, and one node without a
// replica.
func nodesOf(t *testing.T, c *replicationtest.Cluster, topic string, partition int32) (has []int, without int) {
	t.Helper()
	at, err := c.Node(1).Topic(t.Context(), topic)
	require.NoError(t, err)
	p, err := at.Partition(partition)
	require.NoError(t, err)
	info, err := p.Info(t.Context())
	require.NoError(t, err)
	for id := 1; id <= c.Len(); id++ {
		found := false
		for _, n := range info.Replicas {
			found = found || int(n) == id
		}
		if found {
			has = append(has, id)
		} else {
			without = id
		}
	}
	require.NotZero(t, without)
	return has, without
}

// Poll runs on a node that has no replica and gets no response from its peers.
func TestRemotePollEndsWithItsContext(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 4, leattest.WithoutLeakCheck())
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer()
		require.NoError(t, err)
		for n := range 10 {
			_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: fmt.Append(nil, n)})
			require.NoError(t, err)
		}
		_, reader := nodesOf(t, c, "t", 0)
		consumer, err := c.Node(reader).NewConsumer(leat.Assign("t"))
		require.NoError(t, err)
		for n := 0; n < 10; {
			rs, err := consumer.Poll(t.Context(), 0)
			require.NoError(t, err)
			n += len(rs)
		}
		c.Isolate(reader)
		tp := leat.TopicPartition{Topic: "t"}
		require.NoError(t, consumer.Seek(tp, 2)) // discards the prefetched data
		quickly := func(what string, call func()) {
			t.Helper()
			began := time.Now()
			call()
			require.Less(t, time.Since(began), 2*time.Second, what)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		quickly("Poll", func() {
			_, err := consumer.Poll(ctx, 0)
			require.ErrorIs(t, err, context.DeadlineExceeded)
		})
		polled := make(chan error, 1)
		go func() {
			_, err := consumer.Poll(context.Background(), 0)
			polled <- err
		}()
		quickly("calls beside a Poll", func() {
			at, err := consumer.Position(tp)
			require.NoError(t, err)
			require.Equal(t, leat.Offset(2), at)
			require.Contains(t, consumer.Lag(), tp)
		})
		quickly("Close", func() { require.NoError(t, consumer.Close()) })
		quickly("Poll of one that is closed", func() { require.ErrorIs(t, <-polled, leat.ErrClosed) })
		c.Heal()
	})
}

// A Consumer reads from a lagging follower, at an offset that the follower does not have yet.
func TestRemoteReaderConfirmsOutOfRangeWithLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 4, leattest.WithoutLeakCheck(), leattest.WithConfig(func(cfg *leat.Config) {
			// Reads go to the partition's first replica, and no node is fenced during the test.
			cfg.Cluster = &replication.Config{Rack: "r", HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: time.Minute}
		}))
		const partitions = 12
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: partitions})
		require.NoError(t, err)
		number, near := int32(-1), 0
		for n := range int32(partitions) {
			has, _ := nodesOf(t, c, "t", n)
			if lead := c.Leader("t", n); lead != has[0] && number < 0 {
				number, near = n, has[0]
			}
		}
		require.NotEqual(t, int32(-1), number)
		has, reader := nodesOf(t, c, "t", number)
		// Do not produce on the leader: by now that may be the preferred node, which gets
		// partitioned.
		p, err := c.Node(has[1]).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		send := func(from, to int) {
			for i := from; i < to; i++ {
				_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Partition: number, Value: fmt.Append(nil, i)})
				require.NoError(t, err)
			}
		}
		send(0, 5)
		consumer, err := c.Node(reader).NewConsumer(leat.Assign("t", number), leat.WithResetPolicy(leat.ResetEarliest))
		require.NoError(t, err)
		defer consumer.Close()
		for n := 0; n < 5; {
			rs, err := consumer.Poll(t.Context(), 0)
			require.NoError(t, err)
			n += len(rs)
		}
		for id := 1; id <= 4; id++ { // make the replica being read lag
			if id != near && id != reader {
				c.Cut(id, near)
			}
		}
		send(5, 10)
		tp := leat.TopicPartition{Topic: "t", Partition: number}
		require.NoError(t, consumer.Seek(tp, 10))
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err = consumer.Poll(ctx, 0)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		send(10, 11)
		ctx, cancel = context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		rs, err := consumer.Poll(ctx, 0)
		require.NoError(t, err)
		require.Equal(t, leat.Offset(10), rs[0].Offset, "the offset was reset")
		// An offset that the leader does not have is out of range.
		require.NoError(t, consumer.Seek(tp, 1000))
		rs, err = consumer.Poll(ctx, 0)
		require.NoError(t, err)
		require.Equal(t, leat.Offset(0), rs[0].Offset)
		c.Heal()
	})
}

// A node without a replica looks up timestamps later than any record. A record appended
// concurrently must not be below the returned offset, where a consumer would start.
func TestRemoteOffsetForTimeDuringAppends(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 4, leattest.WithoutLeakCheck())
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		has, reader := nodesOf(t, c, "t", 0)
		topic, err := c.Node(reader).Topic(t.Context(), "t")
		require.NoError(t, err)
		part, err := topic.Partition(0)
		require.NoError(t, err)
		p, err := c.Node(has[0]).NewProducer()
		require.NoError(t, err)
		began := time.Now()
		var next atomic.Int64
		var producing sync.WaitGroup
		defer producing.Wait()
		producing.Go(func() {
			for i := range int64(300) {
				time.Sleep(time.Millisecond)
				next.Store(i)
				_, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Timestamp: began.Add(time.Duration(i) * time.Millisecond)})
				assert.NoError(t, err)
			}
		})
		for ; next.Load() < 299; time.Sleep(time.Millisecond) { // at the same instants as the producer
			i := next.Load()
			at, _, err := part.OffsetForTime(t.Context(), began.Add(time.Duration(i)*time.Millisecond))
			require.NoError(t, err)
			require.LessOrEqual(t, at, leat.Offset(i))
		}
		at, _, err := part.OffsetForTime(t.Context(), time.Time{})
		require.NoError(t, err)
		require.Zero(t, at, "all records are later")
	})
}

// servedBy receives the ids of the nodes that a Kafka client gets batches from.
type servedBy chan int

var _ kgo.HookFetchBatchRead = servedBy(nil)

func (s servedBy) OnFetchBatchRead(b kgo.BrokerMetadata, _ string, _ int32, _ kgo.FetchBatchMetrics) {
	s <- int(b.NodeID)
}

// A partition is read from the follower in the reader's rack instead of the leader, both by a
// Consumer on a node without a replica and by a Kafka client that sets its rack.
func TestReadsFromTheFollowerInItsRack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		racks := []string{"a", "b", "c", "a"} // each rack has a replica
		c := replicationtest.NewCluster(t, 4, leattest.WithoutLeakCheck(), replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
			cfg.Cluster = &replication.Config{Rack: racks[node-1], HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: time.Minute}
		}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		const partitions, records = 12, 5
		_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{Partitions: partitions})
		require.NoError(t, err)
		awaitPreferred(t, c)
		number, reader, near := int32(0), 0, 0
		for ; ; number++ {
			require.Less(t, number, int32(partitions), "every partition is led from rack a")
			_, reader = nodesOf(t, c, "t", number)
			require.Contains(t, []int{1, 4}, reader)
			if near = 5 - reader; c.Leader("t", number) != near {
				break
			}
		}
		p, err := c.Node(reader).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		for n := range records {
			_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Partition: number, Value: fmt.Append(nil, n)})
			require.NoError(t, err)
		}
		read := func(id int) {
			t.Helper()
			consumer, err := c.Node(id).NewConsumer(leat.Assign("t", number))
			require.NoError(t, err)
			defer consumer.Close()
			for n := 0; n < records; {
				rs, err := consumer.Poll(ctx, 0)
				require.NoError(t, err)
				n += len(rs)
			}
		}
		read(near) // the follower now has all records
		fetched := func() (from []int) {
			for id := 1; id <= c.Len(); id++ {
				for _, a := range c.Node(id).Metrics().Kafka.APIs {
					if a.Name == "Fetch" && a.Requests > 0 {
						from = append(from, id)
					}
				}
			}
			return from
		}
		read(reader)
		require.Eventually(t, func() bool { return len(fetched()) > 0 }, 10*time.Second, time.Millisecond) // counted after the response
		require.Equal(t, []int{near}, fetched())

		served := make(servedBy, 100)
		client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial), kgo.Rack(racks[near-1]), kgo.WithHooks(served),
			kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"t": {number: kgo.NewOffset().AtStart()}}))
		require.NoError(t, err)
		defer client.Close()
		consume(t, ctx, client, records)
		for range records { // one batch each; the leader redirects the client once it has probed its followers
			<-served
		}
		require.Eventually(t, func() bool {
			_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Partition: number})
			require.NoError(t, err)
			consume(t, ctx, client, 1)
			return <-served == near
		}, 30*time.Second, 10*time.Millisecond)
	})
}

// A client reads from the leader if the follower in its rack lags.
func TestLaggingFollowerIsNotPreferredReadReplica(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck(), replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
			cfg.Cluster = &replication.Config{Rack: fmt.Sprint(node), HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: time.Minute}
		}))
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := c.Node(1).CreateTopic(ctx, "t", leat.TopicConfig{Partitions: 1})
		require.NoError(t, err)
		awaitPreferred(t, c)
		leader := c.Leader("t", 0)
		behind, other := leader%3+1, (leader+1)%3+1
		p, err := c.Node(leader).NewProducer()
		require.NoError(t, err)
		c.HangDisk(behind)
		defer c.RepairDisk(behind)
		sent := 0
		send := func() {
			t.Helper()
			_, err := p.ProduceSync(ctx, leat.Record{Topic: "t"})
			require.NoError(t, err)
			sent++
		}
		reader := func(rack int) (*kgo.Client, servedBy) {
			t.Helper()
			served := make(servedBy, 1000)
			client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial), kgo.Rack(fmt.Sprint(rack)), kgo.WithHooks(served),
				kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"t": {0: kgo.NewOffset().AtStart()}}))
			require.NoError(t, err)
			t.Cleanup(client.Close)
			return client, served
		}
		send() // the follower must lag before the first fetch makes the leader probe it
		client, served := reader(other)
		consume(t, ctx, client, 1)
		<-served
		require.Eventually(t, func() bool {
			send()
			consume(t, ctx, client, 1)
			return <-served == other
		}, 30*time.Second, 10*time.Millisecond, "the leader has probed its followers")
		client, served = reader(behind)
		consume(t, ctx, client, sent)
		send()
		consume(t, ctx, client, 1)
		for range sent {
			require.Equal(t, leader, <-served)
		}
	})
}

// Many remote partitions are consumed. None delays the others, and together they need few fetches.
func TestRemoteReadersShareFetches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 2, leattest.WithoutLeakCheck(), leattest.WithConfig(func(cfg *leat.Config) {
			cfg.Cluster = &replication.Config{HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: time.Minute, ShardsPerFactor: 2}
		}))
		const partitions = 300
		_, err := c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{Partitions: partitions, ReplicationFactor: 1})
		require.NoError(t, err)
		p, err := c.Node(1).NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		require.NoError(t, err)
		consumer, err := c.Node(2).NewConsumer(leat.Assign("t"))
		require.NoError(t, err)
		defer consumer.Close()
		fetches := func() (n int64) {
			for _, a := range c.Node(1).Metrics().Kafka.APIs {
				if a.Name == "Fetch" {
					n += a.Requests
				}
			}
			return n
		}
		ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
		defer cancel()
		for n := range int32(partitions) {
			p.Produce(ctx, leat.Record{Topic: "t", Partition: n, Value: fmt.Append(nil, n)}, nil)
		}
		require.NoError(t, p.Flush(ctx))
		for got := 0; got < partitions; {
			rs, err := consumer.Poll(ctx, 0)
			require.NoError(t, err)
			got += len(rs)
		}
		before := fetches()
		idle, stop := context.WithTimeout(ctx, time.Second)
		defer stop()
		_, err = consumer.Poll(idle, 0)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Less(t, fetches()-before, int64(20), "each of %d partitions is fetched separately", partitions)
		var worst time.Duration
		for n := range int32(partitions) {
			sent := time.Now()
			_, err := p.ProduceSync(ctx, leat.Record{Topic: "t", Partition: n, Value: fmt.Append(nil, n)})
			require.NoError(t, err)
			rs, err := consumer.Poll(ctx, 0)
			require.NoError(t, err)
			require.Len(t, rs, 1)
			require.Equal(t, n, rs[0].Partition)
			worst = max(worst, time.Since(sent))
		}
		t.Logf("longest time from a record to its reader: %v", worst)
	})
}

// With LogAppendTime, records produced on any node get the leader's time, which is reported to the
// producer and never decreases. A lookup before 1970 on a node without a replica skips no record.
func TestAppendTimes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 4, leattest.WithoutLeakCheck())
		_, err := c.Node(1).CreateTopic(t.Context(), "dated", leat.TopicConfig{TimestampType: leat.LogAppendTime})
		require.NoError(t, err)
		_, err = c.Node(1).CreateTopic(t.Context(), "t", leat.TopicConfig{})
		require.NoError(t, err)
		var reported []time.Time
		for id := 1; id <= c.Len(); id++ {
			p, err := c.Node(id).NewProducer()
			require.NoError(t, err)
			for range 3 {
				m, err := p.ProduceSync(t.Context(), leat.Record{Topic: "dated", Timestamp: time.UnixMilli(5)})
				require.NoError(t, err)
				reported = append(reported, m[0].Timestamp)
			}
			_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Timestamp: time.UnixMilli(int64(-9000 + id))})
			require.NoError(t, err)
		}
		consumer, err := c.Node(1).NewConsumer(leat.Assign("dated"))
		require.NoError(t, err)
		var got []time.Time
		for len(got) < len(reported) {
			records, err := consumer.Poll(t.Context(), 100)
			require.NoError(t, err)
			for i := range records {
				got = append(got, records[i].Timestamp)
			}
		}
		for i := range got {
			require.True(t, reported[i].Equal(got[i]), "record %d: told %v, stored %v", i, reported[i], got[i])
			require.False(t, i > 0 && got[i].Before(got[i-1]), "record %d", i)
		}
		_, without := nodesOf(t, c, "t", 0)
		topic, err := c.Node(without).Topic(t.Context(), "t")
		require.NoError(t, err)
		part, err := topic.Partition(0)
		require.NoError(t, err)
		at, _, err := part.OffsetForTime(t.Context(), time.UnixMilli(-9000))
		require.NoError(t, err)
		require.Zero(t, at)
	})
}
