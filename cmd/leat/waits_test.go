package main

import (
	"bytes"
	"context"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/leattest"
)

// lockedBuffer is a stderr, to which several goroutines of a command write.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(b)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// stderrAfter runs a command in a bubble, and returns what it has written to stderr after a time.
func stderrAfter(t *testing.T, d time.Duration, addr string, dial adminclient.DialFunc, command string) string {
	var stderr lockedBuffer
	a := newApp(strings.NewReader("v\n"), io.Discard, &stderr, func(string) string { return "" })
	a.client.dial = dial
	ctx, interrupt := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { a.run(ctx, append(strings.Fields(command), "--brokers", addr)) })
	defer running.Wait()
	defer interrupt()
	time.Sleep(d)
	return stderr.String()
}

// startBroker starts a broker with the topic t and the table rows, each with a record.
type startBroker func(t *testing.T) (addr string, dial adminclient.DialFunc)

func withTopicAndTable(t *testing.T, l *leat.Log) *leat.Log {
	_, err := l.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	_, err = leat.OpenTable(t.Context(), l, "rows", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(t, err)
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("v")}, leat.Record{Topic: "rows", Key: []byte("k"), Value: []byte("v")})
	require.NoError(t, err)
	require.NoError(t, p.Close())
	return l
}

func healthyBroker(t *testing.T) (string, adminclient.DialFunc) {
	return leattest.ServeKafkaInMemory(t, withTopicAndTable(t, newLog(t)))
}

func fullBroker(t *testing.T) (string, adminclient.DialFunc) {
	disk := faultdisk.New(1)
	disk.SetCapacity(32 << 20)
	l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "/volume"}, seam.Machine{FS: disk.FS()}))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	withTopicAndTable(t, l)
	disk.Occupy()
	require.Eventually(t, func() bool { return l.Metrics().Storage.DiskFull }, time.Minute, 100*time.Millisecond)
	return leattest.ServeKafkaInMemory(t, l)
}

func crowdedBroker(t *testing.T) (string, adminclient.DialFunc) {
	return leattest.ServeKafkaInMemory(t, withTopicAndTable(t, newLog(t)), leat.WithKafkaLimits(leat.KafkaLimits{Connections: 1, ConnectionsPerAddr: 1}))
}

// firewalledBroker drops all attempts to connect after the first.
func firewalledBroker(t *testing.T) (string, adminclient.DialFunc) {
	addr, dial := healthyBroker(t)
	var dials atomic.Int32
	return addr, func(ctx context.Context, network, addr string) (net.Conn, error) {
		if dials.Add(1) == 1 {
			return dial(ctx, network, addr)
		}
		select {
		case <-ctx.Done():
		case <-time.After(defaultTimeout):
		}
		return nil, &net.OpError{Op: "dial", Net: network, Err: context.DeadlineExceeded}
	}
}

// refusingBroker answers each request of a kind with a code. With a nil code it does not answer.
func refusingBroker(key kmsg.Key, code *kerr.Error) startBroker {
	return func(t *testing.T) (string, adminclient.DialFunc) {
		host := faultnet.New(1).Node("127.0.0.1")
		c, addr := fakeKafka(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t"),
			kfake.ListenFn(func(_, _ string) (net.Listener, error) { return host.Listen("127.0.0.1:9092") }))
		dial := func(ctx context.Context, _, addr string) (net.Conn, error) { return host.Dial(ctx, addr) }
		require.Empty(t, stderrAfter(t, time.Second, addr, dial, "produce t"))
		c.ControlKey(key.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
			c.KeepControl()
			if code == nil {
				return nil, nil, true
			}
			resp := r.ResponseKind()
			switch resp := resp.(type) {
			case *kmsg.FetchResponse:
				topic := r.(*kmsg.FetchRequest).Topics[0]
				resp.Topics = []kmsg.FetchResponseTopic{{Topic: topic.Topic, TopicID: topic.TopicID, Partitions: []kmsg.FetchResponseTopicPartition{{ErrorCode: code.Code, PreferredReadReplica: -1}}}}
			case *kmsg.ProduceResponse:
				topic := r.(*kmsg.ProduceRequest).Topics[0]
				resp.Topics = []kmsg.ProduceResponseTopic{{Topic: topic.Topic, TopicID: topic.TopicID, Partitions: []kmsg.ProduceResponseTopicPartition{kmsg.NewProduceResponseTopicPartition()}}}
				resp.Topics[0].Partitions[0].ErrorCode = code.Code
			case *kmsg.MetadataResponse:
				resp.Brokers = []kmsg.MetadataResponseBroker{{Host: "127.0.0.1", Port: 9092}} // and no controller
			case *kmsg.FindCoordinatorResponse:
				for _, key := range r.(*kmsg.FindCoordinatorRequest).CoordinatorKeys {
					resp.Coordinators = append(resp.Coordinators, kmsg.FindCoordinatorResponseCoordinator{Key: key, ErrorCode: code.Code})
				}
			}
			return resp, nil, true
		})
		return addr, dial
	}
}

func leaderlessBroker(t *testing.T) (string, adminclient.DialFunc) {
	c := newMemoryCluster(t)
	withTopicAndTable(t, c.Node(1))
	c.Kill(2, 3)
	time.Sleep(10 * time.Second)
	return c.ClientAddrs()[0], c.Dial
}

func throttlingBroker(t *testing.T) (string, adminclient.DialFunc) {
	addr, dial := healthyBroker(t)
	require.Empty(t, stderrAfter(t, time.Second, addr, dial, "quota set --default-client --produce 1KiB"))
	return addr, dial
}

func TestCommandsSayWhyTheyWait(t *testing.T) {
	t.Parallel()
	const produce, consume = "produce t|bench produce --topic t --in-flight 10", "consume t|consume t -e|consume t -g g|bench consume --topic t"
	for name, tc := range map[string]struct {
		broker   startBroker
		commands string
		want     string
	}{
		"corrupt batch":    {refusingBroker(kmsg.Fetch, kerr.KafkaStorageError), consume, `topic "t" partition 0: .*KAFKA_STORAGE_ERROR.*\nhint: .*corrupt`},
		"full disk":        {fullBroker, produce + "|table put rows k v", `partition 0: disk full: /volume has`},
		"connection limit": {crowdedBroker, "produce t|consume t|table put rows k v|group list|topic create x", `limit of connections`},
		"too few replicas": {refusingBroker(kmsg.Produce, kerr.NotEnoughReplicas), produce, `too few replicas are in sync`},
		"no coordinator":   {refusingBroker(kmsg.FindCoordinator, kerr.CoordinatorNotAvailable), "consume t -g g|group describe g", `no coordinator is available`},
		"no controller":    {refusingBroker(kmsg.Metadata, kerr.NotController), "topic create x", `the cluster has no controller`},
		"hung produce":     {refusingBroker(kmsg.Produce, nil), produce, `the Produce request to \S+: no response`},
		"hung fetch":       {refusingBroker(kmsg.Fetch, nil), consume, `the Fetch request to \S+: no response`},
		"hung admin":       {refusingBroker(kmsg.CreateTopics, nil), "topic create x|mirror run m --topic t=x --target-brokers 127.0.0.1:9092", `the CreateTopics request to \S+: no response`},
		"firewall":         {firewalledBroker, "produce t|consume t", `connect to \S+: no response`},
		"lost quorum":      {leaderlessBroker, "produce t|consume t|table get rows k|table scan rows|topic create x|erase", `leader|no controller|no response|cannot connect|in time|node 2: waiting`},
		"quota":            {throttlingBroker, "bench produce --topic t --in-flight 10", `exceeded its quota`},
	} {
		for command := range strings.SplitSeq(tc.commands, "|") {
			t.Run(name+"/"+command, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					addr, dial := tc.broker(t)
					stderr := stderrAfter(t, 9*time.Second, addr, dial, command) // a broker may hold the fetch of bench for 5 s
					t.Log(stderr)
					require.Regexp(t, tc.want, stderr)
					require.LessOrEqual(t, strings.Count(stderr, "warning:"), 4, "a cause is reported once")
				})
			})
		}
	}
}

func TestHealthyCommandsDoNotWarn(t *testing.T) {
	t.Parallel()
	for _, command := range []string{"consume t", "consume t -g g", "produce t --acks 0", "produce new --create", "topic list", "table scan rows"} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				addr, dial := healthyBroker(t)
				require.Empty(t, stderrAfter(t, time.Minute, addr, dial, command))
			})
		})
	}
}

func TestTopicListSaysWhyDetailsAreUnknown(t *testing.T) {
	t.Parallel()
	for key, want := range map[kmsg.Key]string{kmsg.DescribeLogDirs: "size", kmsg.DescribeConfigs: "retention"} {
		c, brokers := fakeKafka(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
		c.ControlKey(key.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
			resp := r.ResponseKind()
			switch resp := resp.(type) {
			case *kmsg.DescribeLogDirsResponse:
				resp.ErrorCode = kerr.ClusterAuthorizationFailed.Code
			case *kmsg.DescribeConfigsResponse:
				resp.Resources = []kmsg.DescribeConfigsResponseResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: "t", ErrorCode: kerr.TopicAuthorizationFailed.Code}}
			}
			return resp, nil, true
		})
		r := leatIn(t, testContext(t), "", "topic", "list", "--brokers", brokers)
		require.Zero(t, r.status)
		require.Regexp(t, `^warning: the `+want+` of topic "t" is unknown: .*lacks a permission.*\n$`, r.stderr)
	}
}
