package cluster_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// stopAfter returns an option that gives producers d to flush when their Log closes.
func stopAfter(d time.Duration) leattest.Option {
	return leattest.WithConfig(func(cfg *leat.Config) {
		cfg.Cluster = &replication.Config{HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 2 * time.Second, CloseTimeout: d}
	})
}

// readAll consumes the first n records of a topic on one node.
func readAll(t testing.TB, l *leat.Log, topic string, n int) []leat.Record {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	c, err := l.NewConsumer(leat.Assign(topic), leat.StartAt(leat.Earliest))
	require.NoError(t, err)
	defer c.Close()
	var all []leat.Record
	for len(all) < n {
		rs, err := c.Poll(ctx, n-len(all))
		require.NoError(t, err)
		for _, r := range rs {
			r.Value = append([]byte(nil), r.Value...)
			all = append(all, r)
		}
	}
	return all
}

// onAll calls do concurrently for every node's Log, and returns the errors.
func onAll(c *replicationtest.Cluster, do func(i int, l *leat.Log) error) []error {
	errs := make([]error, c.Len())
	var all sync.WaitGroup
	for i := range errs {
		all.Go(func() { errs[i] = do(i, c.Node(i+1)) })
	}
	all.Wait()
	return errs
}

// consume polls a Kafka client until it has n records.
func consume(t testing.TB, ctx context.Context, c *kgo.Client, n int) {
	t.Helper()
	for n > 0 {
		f := c.PollFetches(ctx)
		require.NoError(t, f.Err())
		n -= f.NumRecords()
	}
}

// outsiders creates nodes that the test opens itself, on the host of a cluster's node 1.
type outsiders struct {
	machine seam.Machine
	dir     string            // of node 1
	seeds   map[uint64]string // of the cluster
	made    atomic.Int32
}

// option returns the leattest option for a cluster that will have outsiders.
func (s *outsiders) option() leattest.Option {
	return replicationtest.WithNodeConfig(func(id int, cfg *leat.Config) {
		if id == 1 {
			s.machine, s.dir = *seam.Of(cfg), cfg.Dir
		}
	})
}

// discover reads the addresses of the cluster's nodes.
func (s *outsiders) discover(t testing.TB, l *leat.Log) {
	info, err := l.ClusterInfo(t.Context())
	require.NoError(t, err)
	s.seeds = make(map[uint64]string)
	for _, n := range info.Nodes {
		s.seeds[n.ID] = n.RaftAddr
	}
}

// node returns the config of a joining node 9, with its own directory and ports.
func (s *outsiders) node(changes ...func(*replication.Config)) leat.Config {
	n := s.made.Add(1)
	cfg := seam.With(leat.Config{Dir: fmt.Sprintf("/stranger%d", n), Cluster: &replication.Config{NodeID: 9, Join: true, Seeds: s.seeds,
		RaftAddr: fmt.Sprintf("node1:%d", 20000+n), ClientAddr: fmt.Sprintf("node1:%d", 30000+n),
		HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 2 * time.Second}}, s.machine)
	for _, change := range changes {
		change(replication.ConfigOf(cfg.Cluster))
	}
	return cfg
}

// openRefused opens a node and returns its error, which must not be a timeout.
func openRefused(t *testing.T, cfg leat.Config) error {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	l, err := leat.Open(ctx, cfg)
	if err == nil {
		require.NoError(t, l.Close())
		require.Fail(t, "the node was admitted")
	}
	require.NoError(t, ctx.Err(), "Open failed only by timeout: %v", err)
	return err
}

// steadyProducer produces records sequentially until it is stopped.
type steadyProducer struct {
	stop chan struct{}
	done chan struct{}
	sent int
	err  error
	// acked mirrors sent, for reads while the producer runs.
	acked atomic.Int64
}

func produceSteadily(t *testing.T, l *leat.Log, topic string) *steadyProducer {
	t.Helper()
	p, err := l.NewProducer()
	require.NoError(t, err)
	s := &steadyProducer{stop: make(chan struct{}), done: make(chan struct{})}
	go func() {
		defer close(s.done)
		for {
			var m []leat.RecordMetadata
			if m, s.err = p.ProduceSync(context.Background(), leat.Record{Topic: topic, Value: fmt.Append(nil, s.sent)}); s.err != nil {
				return
			}
			if m[0].Offset != leat.Offset(s.sent) {
				s.err = fmt.Errorf("record %d has offset %d", s.sent, m[0].Offset)
				return
			}
			s.sent++
			s.acked.Store(int64(s.sent))
			select {
			case <-s.stop:
				return
			case <-time.After(2 * time.Millisecond): // leave CPU for other tests
			}
		}
	}()
	return s
}

// awaitMore waits until n more records are acknowledged or the producer has stopped.
func (s *steadyProducer) awaitMore(t *testing.T, n int64) {
	to := s.acked.Load() + n
	for s.acked.Load() < to {
		select {
		case <-s.done:
			return
		case <-t.Context().Done():
			return
		case <-time.After(time.Millisecond): // poll for progress
		}
	}
}

// end stops producing and checks that no record failed or was lost.
func (s *steadyProducer) end(t *testing.T) {
	t.Helper()
	close(s.stop)
	<-s.done
	require.NoError(t, s.err)
	require.NotZero(t, s.sent)
}
