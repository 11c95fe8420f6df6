package bench

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/procs"
	"github.com/leatlog/leat/replication"
)

// clusterChild is the name of the child process that runs one leat node.
const clusterChild = "cluster-node"

// nodeRequest configures a child's node.
type nodeRequest struct {
	Dir          string
	ID           uint64
	Raft, Client string
	Seeds        map[uint64]string
	Join         bool
}

// runClusterNode runs a node in a child process until stdin is closed.
func runClusterNode(c *procs.Child) (err error) {
	var req nodeRequest
	if err := json.Unmarshal([]byte(c.Args[0]), &req); err != nil {
		return err
	}
	cfg := leatNode(req.Dir, req.ID, req.Raft, req.Client, req.Seeds)
	replication.ConfigOf(cfg.Cluster).Join = req.Join
	ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
	defer cancel()
	l, err := leat.Open(ctx, cfg)
	if err != nil {
		return err
	}
	if err := c.Say("ready"); err != nil {
		return errors.Join(err, l.Close())
	}
	for range c.Lines {
	}
	return l.Close()
}

// clusterProcs is a leat cluster with node 1 in this process and each other node in a child
// process.
type clusterProcs struct {
	b        testing.TB
	requests []nodeRequest
	procs    []*procs.Proc // by node; nil for node 1 and stopped nodes
	log      *leat.Log     // node 1
}

// startClusterProcs starts three nodes and prepares the configuration of a fourth.
func startClusterProcs(b testing.TB) *clusterProcs {
	b.Helper()
	dir := dataDir(b)
	addrs, err := freeAddrs(2 * (clusterNodes + 1))
	must(b, err)
	c := &clusterProcs{b: b, procs: make([]*procs.Proc, clusterNodes+1)}
	seeds := make(map[uint64]string)
	for i := range clusterNodes + 1 {
		own, err := nodeDir(dir, i+1)
		must(b, err)
		if i < clusterNodes {
			seeds[uint64(i+1)] = addrs[2*i]
		}
		c.requests = append(c.requests, nodeRequest{Dir: own, ID: uint64(i + 1), Raft: addrs[2*i], Client: addrs[2*i+1], Seeds: seeds, Join: i >= clusterNodes})
	}
	// The cleanup of package procs kills the children after node 1 is closed.
	for i := 1; i < clusterNodes; i++ {
		c.start(i)
	}
	ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
	defer cancel()
	r := c.requests[0]
	c.log, err = leat.Open(ctx, leatNode(r.Dir, r.ID, r.Raft, r.Client, r.Seeds))
	must(b, err)
	b.Cleanup(func() {
		if err := c.log.Close(); err != nil {
			b.Error(err)
		}
	})
	for i := 1; i < clusterNodes; i++ {
		c.awaitReady(i)
	}
	return c
}

// start starts a node's process.
func (c *clusterProcs) start(i int) {
	c.b.Helper()
	req, err := json.Marshal(c.requests[i])
	must(c.b, err)
	c.procs[i] = procs.Start(c.b, clusterChild, string(req))
}

// awaitReady waits until a node has joined the cluster.
func (c *clusterProcs) awaitReady(i int) {
	c.b.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
	defer cancel()
	line, err := c.procs[i].Line(ctx)
	must(c.b, err)
	if line != "ready" {
		c.b.Fatalf("node %d: unexpected output %q", i+1, line)
	}
}

// stop closes a node gracefully and waits for its process to exit.
func (c *clusterProcs) stop(i int) {
	c.b.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
	defer cancel()
	must(c.b, c.procs[i].End(ctx))
	c.procs[i] = nil
}

// awaitLeaders waits until every shard has its preferred leader.
func (c *clusterProcs) awaitLeaders() {
	c.b.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
	defer cancel()
	must(c.b, awaitPreferred(ctx, c.log))
}

// shardsLedBy counts the non-empty data shards that a node leads, according to node 1.
func (c *clusterProcs) shardsLedBy(i int) (n int) {
	c.b.Helper()
	info, err := c.log.ClusterInfo(context.Background())
	must(c.b, err)
	for _, s := range info.Shards {
		if s.Kind != "metadata" && s.Partitions > 0 && s.Leader == uint64(i+1) {
			n++
		}
	}
	return n
}

// create creates the topic.
func (c *clusterProcs) create(cfg leat.TopicConfig) {
	c.b.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), clusterTimeout)
	defer cancel()
	_, err := c.log.CreateTopic(ctx, Topic, cfg)
	must(c.b, err)
	c.awaitLeaders()
}

// steadyLoad runs one writer per partition. Each sends a record every steadyInterval, waits for the
// acknowledgement, and tracks the longest gap between acknowledgements.
type steadyLoad struct {
	b       testing.TB
	cancel  context.CancelFunc
	wg      sync.WaitGroup
	writers []*steadyWriter
}

const steadyInterval = 2 * time.Millisecond

type steadyWriter struct {
	mu        sync.Mutex
	last      time.Time     // time of the last acknowledgement, or of the start
	longest   time.Duration // longest gap between acknowledgements
	longestTo time.Time     // end of that gap
	latencies *Latencies
	errors    []error
}

func (c *clusterProcs) load(topic string, partitions int) *steadyLoad {
	c.b.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	l := &steadyLoad{b: c.b, cancel: cancel}
	values := NewValues(int(size1KiB.bytes))
	value := values.Next()
	for i := range partitions {
		p, err := c.log.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
		must(c.b, err)
		w := &steadyWriter{latencies: NewLatencies(), last: time.Now()}
		l.writers = append(l.writers, w)
		l.wg.Go(func() {
			for ctx.Err() == nil {
				begin := time.Now()
				_, err := p.ProduceSync(context.Background(), leat.Record{Topic: topic, Partition: int32(i), Value: value})
				w.record(begin, err)
				select {
				case <-time.After(steadyInterval):
				case <-ctx.Done():
				}
			}
			if err := p.Close(); err != nil {
				w.record(time.Now(), err)
			}
		})
	}
	return l
}

func (w *steadyWriter) record(begin time.Time, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if err != nil {
		w.errors = append(w.errors, err)
		return
	}
	w.latencies.Record(now.Sub(begin))
	if gap := now.Sub(w.last); gap > w.longest {
		w.longest, w.longestTo = gap, now
	}
	w.last = now
}

// pause is an interval without an acknowledgement.
type pause struct {
	length    time.Duration
	partition int
	end       time.Time
}

func (p pause) String() string {
	return fmt.Sprintf("%v at partition %d until %s", p.length.Round(time.Millisecond), p.partition, p.end.Format("15:04:05.000"))
}

// take returns the longest pause on any partition, the latencies and the errors since the previous
// call.
func (l *steadyLoad) take() (longest pause, all *Latencies, errs []error) {
	all = NewLatencies()
	for i, w := range l.writers {
		w.mu.Lock()
		if w.longest > longest.length {
			longest = pause{w.longest, i, w.longestTo}
		}
		if now := time.Now(); now.Sub(w.last) > longest.length {
			longest = pause{now.Sub(w.last), i, now}
		}
		all.Merge(w.latencies)
		errs = append(errs, w.errors...)
		w.longest, w.errors, w.latencies = 0, nil, NewLatencies()
		w.mu.Unlock()
	}
	return longest, all, errs
}

// awaitProgress waits for a new acknowledgement on every partition.
func (l *steadyLoad) awaitProgress() {
	l.b.Helper()
	from, limit := time.Now(), time.After(clusterTimeout)
	for _, w := range l.writers {
		for {
			w.mu.Lock()
			ok := w.last.After(from)
			w.mu.Unlock()
			if ok {
				break
			}
			select {
			case <-time.After(steadyInterval):
			case <-limit:
				l.b.Fatal("timed out waiting for a partition to accept records")
			}
		}
	}
}

func (l *steadyLoad) stop() {
	l.cancel()
	l.wg.Wait()
}

// mustHaveNoErrors fails the benchmark if errs is not empty.
func mustHaveNoErrors(b testing.TB, what string, errs []error) {
	b.Helper()
	if len(errs) > 0 {
		b.Fatal(fmt.Errorf("%s: %d calls failed, the first: %w", what, len(errs), errs[0]))
	}
}
