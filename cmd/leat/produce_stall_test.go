package main

import (
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/faultdisk"
	"github.com/leatlog/leat/internal/seam"
)

// stalledProduce runs produce until it fails with want, and returns its stderr. On a slow machine a short
// --timeout can end it earlier, so the timeout grows.
func stalledProduce(t *testing.T, brokers, want, stdin string, args ...string) (stderr string) {
	t.Helper()
	for timeout := 500 * time.Millisecond; timeout < 20*time.Second; timeout *= 3 {
		ctx := testContext(t)
		r := leatIn(t, ctx, stdin, append([]string{"produce", "t", "--brokers", brokers, "--timeout", timeout.String()}, args...)...)
		require.NoError(t, ctx.Err(), "produce did not end by itself")
		require.NotZero(t, r.status)
		if stderr = r.stderr; strings.Contains(stderr, want) {
			break
		}
	}
	require.Contains(t, stderr, want)
	return stderr
}

func TestProduceTimeoutOnRetriableErrors(t *testing.T) {
	t.Parallel()
	inputs := map[string]string{"lines": "v\n", "json": `{"value":"v"}` + "\n"}
	// kgo retries each error differently, and retries the last two forever.
	for i, cause := range []*kerr.Error{kerr.KafkaStorageError, kerr.NotLeaderForPartition, kerr.NotEnoughReplicas, kerr.RequestTimedOut, kerr.NotEnoughReplicasAfterAppend} {
		t.Run(cause.Message, func(t *testing.T) {
			t.Parallel()
			c, brokers := fakeKafka(t, kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
			c.ControlKey(kmsg.Produce.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
				c.KeepControl()
				topic := r.(*kmsg.ProduceRequest).Topics[0]
				resp := r.ResponseKind().(*kmsg.ProduceResponse)
				p := kmsg.NewProduceResponseTopicPartition()
				p.ErrorCode = cause.Code
				resp.Topics = []kmsg.ProduceResponseTopic{{Topic: topic.Topic, TopicID: topic.TopicID, Partitions: []kmsg.ProduceResponseTopicPartition{p}}}
				return resp, nil, true
			})
			input := []string{"lines", "json"}[i%2]
			stalledProduce(t, brokers, "no record was acknowledged", inputs[input], "--input", input)
		})
	}
}

func TestProduceNamesFullDisk(t *testing.T) {
	t.Parallel()
	disk := faultdisk.New(1)
	disk.SetCapacity(32 << 20)
	l, err := leat.Open(t.Context(), leat.Config{Dir: "/volume", Machine: seam.Machine{FS: disk.FS()}})
	require.NoError(t, err)
	_, err = l.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	served := make(chan error, 1)
	go func() { served <- l.ServeKafka(t.Context(), ln) }()
	defer func() {
		require.NoError(t, l.Close())
		<-served
	}()
	disk.Occupy()
	require.Eventually(t, func() bool { return l.Metrics().Storage.DiskFull }, time.Minute, 10*time.Millisecond)

	require.Contains(t, stalledProduce(t, ln.Addr().String(), "is nearly full", "v\n"), `"/volume"`)
}
