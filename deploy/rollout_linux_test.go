package deploy

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/test/certtest"
)

const (
	topic      = "orders"
	partitions = 6
	// writeTimeout is the time after which a write counts as failed, a quarter of Kafka's delivery.timeout.ms.
	writeTimeout = 30 * time.Second
)

// TestRollout runs the chart's pods with TLS and authentication. Under load, it restarts them as a
// rolling update does and adds a fourth. It then restarts all at once, and reads every record.
// Replicas catch up too fast here to show that readiness waits for them; see
// TestRollingRestartGatedOnReadinessKeepsQuorum in leattest.
func TestRollout(t *testing.T) {
	needs(t, "helm")
	withEngine(t, func(e *engine) {
		ca := certtest.New(t)
		s, r := newSecrets(t, ca), render(t, secure+monitored)
		spec := r["StatefulSet/leat"].Spec.Template.Spec
		grace := time.Duration(spec.GraceSeconds) * time.Second
		get := func(in *instance, p probe) error {
			_, err := request(t.Context(), nil, "GET", "http://"+r.address(t, in, p.Get.Port)+p.Get.Path, "")
			return err
		}
		// up starts pods at once, and waits until they are ready. They must be live meanwhile.
		up := func(pods ...container) {
			for _, c := range pods {
				e.start(c)
			}
			for _, c := range pods {
				in := e.running[c.hostname]
				live := func() error { return get(in, spec.Containers[0].Liveness) }
				in.await(t, live)
				in.await(t, func() error {
					require.NoError(t, live())
					return get(in, spec.Containers[0].Readiness)
				})
			}
		}
		pods := r.pods(t, s)
		require.Len(t, pods, 3)
		up(pods...)

		endpoint := r["ServiceMonitor/leat"].Spec.Endpoints[0]
		metrics, err := request(t.Context(), &tls.Config{RootCAs: ca.Pool, ServerName: endpoint.TLS.ServerName}, "GET",
			endpoint.Scheme+"://"+r.address(t, e.running["leat-0"], endpoint.Port)+"/metrics", "")
		require.NoError(t, err)
		require.Contains(t, metrics, "leat_build_info")

		client := newClient(t, e, ca, pods)
		_, err = kadm.NewClient(client).CreateTopic(t.Context(), partitions, -1, nil, topic)
		require.NoError(t, err)
		l := startLoad(t, client)
		l.awaitProgress(t)
		for _, c := range slices.Backward(pods) {
			e.stop(c.hostname, grace) // as soon as the previous pod is ready
			l.awaitProgress(t)
			up(c)
		}
		pods = render(t, secure+monitored+",replicas=4").pods(t, s)
		up(pods[3])
		l.awaitProgress(t)
		acknowledged := l.finish(t)

		for _, c := range pods[1:] {
			e.stop(c.hostname, grace)
		}
		last := e.running[pods[0].hostname] // has no quorum
		require.ErrorContains(t, get(last, spec.Containers[0].Readiness), "503 Service Unavailable")
		require.NoError(t, get(last, spec.Containers[0].Liveness))
		e.stop(last.hostname, grace)
		up(pods...)
		reader := newClient(t, e, ca, pods, kgo.ConsumeTopics(topic))
		require.Equal(t, acknowledged, readAll(t, reader))
		brokers, err := kadm.NewClient(reader).ListBrokers(t.Context())
		require.NoError(t, err)
		require.Equal(t, []int32{1, 2, 3, 4}, brokers.NodeIDs())

		status := line(t, read(t, "../docs/how-to/deployment.md"), "kubectl -n data exec leat-0 -- ")
		in := e.running["leat-0"]
		in.await(t, func() error {
			out, err := e.command(in, strings.Fields(status)...).CombinedOutput()
			if err != nil || !strings.Contains(string(out), "\n0 partitions are under-replicated") {
				return fmt.Errorf("%s: %v\n%s", status, err, out)
			}
			return nil
		})
	})
}

// newClient returns a client with franz-go's default retries.
func newClient(t *testing.T, e *engine, ca *certtest.Authority, pods []container, opts ...kgo.Opt) *kgo.Client {
	var seeds []string
	for _, c := range pods {
		seeds = append(seeds, c.names[0])
	}
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(seeds...), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.SASL(scram.Auth{User: "admin", Pass: password}.AsSha256Mechanism()),
		kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) {
			conn, err := e.dial(ctx, addr)
			if err != nil {
				return nil, err
			}
			host, _, _ := strings.Cut(addr, ":")
			return tls.Client(conn, &tls.Config{RootCAs: ca.Pool, ServerName: host}), nil
		}))...)
	require.NoError(t, err)
	t.Cleanup(client.Close)
	return client
}

// load writes to every partition, one record at a time.
type load struct {
	writers *errgroup.Group
	ended   context.Context // done after stop or a failed write
	stop    func()

	mu      sync.Mutex
	values  [partitions][]string // acknowledged, in order
	slowest time.Duration
}

func startLoad(t *testing.T, client *kgo.Client) *load {
	ctx, stop := context.WithCancel(t.Context())
	l := &load{stop: stop}
	l.writers, l.ended = errgroup.WithContext(ctx)
	for p := range int32(partitions) {
		l.writers.Go(func() error {
			for n := 0; l.ended.Err() == nil; n++ {
				value, began := fmt.Sprint(p, "/", n), time.Now()
				acked := make(chan error, 1)
				client.Produce(t.Context(), &kgo.Record{Topic: topic, Partition: p, Value: []byte(value)}, func(_ *kgo.Record, err error) { acked <- err })
				select {
				case err := <-acked:
					if err != nil {
						return fmt.Errorf("write %s: %w", value, err)
					}
				case <-time.After(writeTimeout): // the client would retry forever
					return fmt.Errorf("write %s: not acknowledged within %s", value, writeTimeout)
				}
				l.mu.Lock()
				l.values[p], l.slowest = append(l.values[p], value), max(l.slowest, time.Since(began))
				l.mu.Unlock()
			}
			return nil
		})
	}
	t.Cleanup(func() { _ = l.writers.Wait() }) // finish reports the error
	return l
}

func (l *load) count(partition int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.values[partition])
}

// awaitProgress waits until every partition has acknowledged more writes.
func (l *load) awaitProgress(t *testing.T) {
	for p := range partitions {
		for want := l.count(p) + 50; l.count(p) < want; {
			select {
			case <-l.ended.Done():
				t.Fatal(l.writers.Wait())
			case <-time.After(10 * time.Millisecond):
			}
		}
	}
}

// finish stops the load, in which no write may have failed, and returns the values.
func (l *load) finish(t *testing.T) [partitions][]string {
	l.stop()
	require.NoError(t, l.writers.Wait())
	t.Logf("%d writes; the slowest took %s", len(slices.Concat(l.values[:]...)), l.slowest.Round(time.Millisecond))
	return l.values
}

func readAll(t *testing.T, client *kgo.Client) (values [partitions][]string) {
	ctx, cancel := context.WithTimeout(t.Context(), hang)
	defer cancel()
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, topic)
	require.NoError(t, err)
	require.NoError(t, ends.Error())
	var left int64
	ends.Each(func(o kadm.ListedOffset) { left += o.Offset })
	for left > 0 {
		fetches := client.PollFetches(ctx)
		require.NoError(t, fetches.Err())
		for r := range fetches.RecordsAll() {
			values[r.Partition] = append(values[r.Partition], string(r.Value))
			left--
		}
	}
	return values
}
