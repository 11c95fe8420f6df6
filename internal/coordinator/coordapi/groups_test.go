package coordapi_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// Two members share a KIP-848 group, one leaves, and a later member resumes from the committed
// offsets.
func TestGroup(t *testing.T) {
	log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) {
		c.Groups = leat.GroupsConfig{HeartbeatInterval: 100 * time.Millisecond, OffsetsPartitions: 3}
	}))
	//lint:ignore SA1029 the client looks for this key
	ctx := context.WithValue(kafkatest.Context(t), "opt_in_kafka_next_gen_balancer_beta", true)
	_, err := log.CreateTopic(ctx, "work", leat.TopicConfig{Partitions: 4})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	p := kafkatest.Client(t, addr, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	for range 40 {
		require.NoError(t, p.ProduceSync(ctx, &kgo.Record{Topic: "work", Value: []byte("job")}).FirstErr())
	}
	member := func() *kgo.Client {
		return kafkatest.Client(t, addr, kgo.WithContext(ctx), kgo.ConsumerGroup("workers"), kgo.ConsumeTopics("work"), kgo.DisableAutoCommit(), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	}
	one := member()
	records := kafkatest.Consume(ctx, t, one, 40)
	require.NoError(t, one.CommitRecords(ctx, records...))
	adm := kadm.NewClient(kafkatest.Client(t, addr))
	offsets, err := adm.FetchOffsets(ctx, "workers")
	require.NoError(t, err)
	require.NoError(t, offsets.Error())
	total := int64(0)
	offsets.Each(func(o kadm.OffsetResponse) { total += o.At })
	require.EqualValues(t, 40, total)
	groups, err := adm.ListGroups(ctx)
	require.NoError(t, err)
	require.Equal(t, []string{"workers"}, groups.Groups())
	described, err := adm.DescribeConsumerGroups(ctx, "workers")
	require.NoError(t, err)
	require.Len(t, described["workers"].Members, 1)

	// An in-process member joins the same group.
	inside, err := log.JoinGroup(ctx, "workers", []string{"work"})
	require.NoError(t, err)
	soon := func() context.Context {
		ctx, cancel := context.WithTimeout(ctx, 50*time.Millisecond)
		t.Cleanup(cancel)
		return ctx
	}
	require.Eventually(t, func() bool {
		_, err := inside.Poll(soon(), 1)
		if err != nil && !errors.Is(err, context.DeadlineExceeded) {
			t.Error(err)
		}
		one.PollFetches(soon()) // polling revokes partitions
		return len(inside.Assignment()) == 2
	}, 30*time.Second, 10*time.Millisecond)
	require.NoError(t, inside.Close())
	one.Close()

	require.Eventually(t, func() bool {
		deleted, err := adm.DeleteGroup(ctx, "workers")
		return err == nil && deleted.Err == nil
	}, 30*time.Second, 20*time.Millisecond)
}

// Two members share a classic group, one leaves, and a later member resumes from the committed
// offsets.
func TestClassicGroup(t *testing.T) {
	log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) { c.Groups.OffsetsPartitions = 3 }))
	ctx := kafkatest.Context(t)
	_, err := log.CreateTopic(ctx, "work", leat.TopicConfig{Partitions: 4})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	p := kafkatest.Client(t, addr, kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	produce := func(n int) {
		for range n {
			require.NoError(t, p.ProduceSync(ctx, &kgo.Record{Topic: "work", Value: []byte("job")}).FirstErr())
		}
	}
	produce(40)
	assigned := make(chan int, 100)
	member := func(opts ...kgo.Opt) *kgo.Client {
		return kafkatest.Client(t, addr, append(opts, kgo.ConsumerGroup("classics"), kgo.ConsumeTopics("work"), kgo.DisableAutoCommit(),
			kgo.HeartbeatInterval(100*time.Millisecond), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))...)
	}
	one := member()
	records := kafkatest.Consume(ctx, t, one, 40)
	require.NoError(t, one.CommitRecords(ctx, records...))

	two := member(kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, a map[string][]int32) { assigned <- len(a["work"]) }))
	polling, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	for _, c := range []*kgo.Client{one, two} {
		wg.Go(func() {
			for polling.Err() == nil {
				c.PollFetches(polling)
			}
		})
	}
	total := 0
	for total < 2 { // cooperative rebalance: the first assignment may be empty
		select {
		case n := <-assigned:
			total += n
		case <-ctx.Done():
			t.Fatal("the second member gets no partitions")
		}
	}
	adm := kadm.NewClient(kafkatest.Client(t, addr))
	described, err := adm.DescribeGroups(ctx, "classics")
	require.NoError(t, err)
	require.NoError(t, described.Error())
	require.Len(t, described["classics"].Members, 2)
	require.Equal(t, "consumer", described["classics"].ProtocolType)
	listed, err := adm.ListGroups(ctx)
	require.NoError(t, err)
	require.Equal(t, []string{"classics"}, listed.Groups())
	_, err = adm.DeleteGroup(ctx, "classics")
	require.ErrorIs(t, err, kerr.NonEmptyGroup)
	stop()
	wg.Wait()
	one.Close() // both leave
	two.Close()

	produce(5)
	later := member()
	for _, r := range kafkatest.Consume(ctx, t, later, 5) {
		require.GreaterOrEqual(t, r.Offset, int64(10))
	}
	later.Close()
	require.Eventually(t, func() bool {
		deleted, err := adm.DeleteGroup(ctx, "classics")
		return err == nil && deleted.Err == nil
	}, 30*time.Second, 20*time.Millisecond)
}

// An in-process member joins a classic client's group, takes its share of partitions and leaves.
// Each record is consumed once, since each owner resumes from the previous owner's commit.
func TestGroupOfBothProtocols(t *testing.T) {
	log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) {
		c.Groups = leat.GroupsConfig{OffsetsPartitions: 3, InitialRebalanceDelay: -1}
	}))
	ctx := kafkatest.Context(t)
	_, err := log.CreateTopic(ctx, "work", leat.TopicConfig{Partitions: 4})
	require.NoError(t, err)
	addr := leattest.ServeKafka(t, log)
	p := kafkatest.Client(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	produced := 0
	produce := func() {
		for n := range int32(40) {
			require.NoError(t, p.ProduceSync(ctx, &kgo.Record{Topic: "work", Partition: n % 4, Value: []byte("job")}).FirstErr())
		}
		produced += 40
	}
	groupType := func() string {
		resp, err := kmsg.NewPtrListGroupsRequest().RequestWith(ctx, p)
		require.NoError(t, err)
		require.Len(t, resp.Groups, 1)
		return resp.Groups[0].GroupType
	}

	var mu sync.Mutex
	seen := map[[2]int64]int{}
	see := func(partition int32, offset int64) {
		mu.Lock()
		defer mu.Unlock()
		seen[[2]int64{int64(partition), offset}]++
	}
	awaitAll := func() {
		t.Helper()
		require.Eventually(t, func() bool {
			mu.Lock()
			defer mu.Unlock()
			return len(seen) == produced
		}, 30*time.Second, 10*time.Millisecond)
	}
	var shares sync.Map // set of the client's partitions
	classic := kafkatest.Client(t, addr, kgo.ConsumerGroup("g"), kgo.ConsumeTopics("work"), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(), kgo.HeartbeatInterval(50*time.Millisecond), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.Balancers(kgo.CooperativeStickyBalancer()), kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, a map[string][]int32) {
		for _, n := range a["work"] {
			shares.Store(n, true)
		}
	}), kgo.OnPartitionsRevoked(func(_ context.Context, _ *kgo.Client, a map[string][]int32) {
		for _, n := range a["work"] {
			shares.Delete(n)
		}
	}))
	polling, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() {
		for polling.Err() == nil {
			fetches := classic.PollFetches(polling)
			records := fetches.Records()
			if len(records) > 0 {
				if err := classic.CommitRecords(ctx, records...); err != nil {
					t.Errorf("commit: %v", err)
				}
			}
			for _, r := range records {
				see(r.Partition, r.Offset)
			}
			classic.AllowRebalance()
		}
	})
	has := func() (list []int32) {
		shares.Range(func(n, _ any) bool { list = append(list, n.(int32)); return true })
		slices.Sort(list)
		return list
	}
	produce()
	awaitAll()
	require.Equal(t, "classic", groupType())

	inside, err := log.JoinGroup(ctx, "g", []string{"work"})
	require.NoError(t, err)
	insidePolling, stopInside := context.WithCancel(ctx)
	var insideWG sync.WaitGroup
	insideWG.Go(func() {
		for {
			records, err := inside.Poll(insidePolling, 100)
			if errors.Is(err, context.Canceled) {
				return
			}
			if err != nil {
				t.Errorf("poll: %v", err)
				return
			}
			inside.Mark(records...)
			for _, r := range records {
				see(r.Partition, int64(r.Offset))
			}
		}
	})
	shared := func(client, member int) func() bool {
		return func() bool { return len(has()) == client && len(inside.Assignment()) == member }
	}
	require.Eventually(t, shared(2, 2), 30*time.Second, 10*time.Millisecond)
	require.Equal(t, "consumer", groupType())
	for _, tp := range inside.Assignment() {
		require.NotContains(t, has(), tp.Partition)
	}
	produce()
	awaitAll()

	stopInside()
	insideWG.Wait()
	require.NoError(t, inside.Close())
	require.Eventually(t, func() bool { return len(has()) == 4 }, 30*time.Second, 10*time.Millisecond)
	require.Equal(t, "classic", groupType())
	produce()
	awaitAll()
	stop()
	wg.Wait()
	classic.Close()
	for at, n := range seen {
		require.Equal(t, 1, n, "partition %d offset %d", at[0], at[1])
	}
}
