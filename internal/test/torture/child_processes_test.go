//go:build unix

package torture

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/history"
	"github.com/leatlog/leat/internal/test/procs"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// runNode is the main function of a child process: a cluster node on the real disk and network. Its
// arguments are its ID, its directory, and the Raft and client addresses of all nodes.
func runNode(c *procs.Child) error {
	id, err := strconv.Atoi(c.Args[0])
	if err != nil {
		return err
	}
	raft, clients := strings.Split(c.Args[2], ","), strings.Split(c.Args[3], ",")
	cluster := &replication.Config{
		NodeID: uint64(id), RaftAddr: raft[id-1], ClientAddr: clients[id-1], Seeds: make(map[uint64]string),
		HeartbeatInterval: 200 * time.Millisecond, SessionTimeout: 2 * time.Second,
		Insecure: true, // on loopback or a private network
	}
	for i, addr := range raft {
		cluster.Seeds[uint64(i+1)] = addr
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	l, err := leat.Open(ctx, seam.With(leat.Config{Dir: c.Args[1], Cluster: cluster, AutoCreateTopics: true, MemTableBytes: 1 << 20}, seam.Machine{ApartBytes: id % 2}))
	if err != nil {
		return err
	}
	if err := c.Say("ready"); err != nil {
		return errors.Join(err, l.Close())
	}
	for range c.Lines { // until the test ends
	}
	return l.Close()
}

// processCluster is a cluster with one process per node.
type processCluster struct {
	t             *testing.T
	dir           string
	partitions    int32 // partitions of the topic; if 0, the producer auto-creates it with one
	raft, clients []string
	nodes         []*procs.Proc
	// by returns the wrapper command that starts a node; see procs.StartBy. It may be nil.
	by func(id int) []string
	// dial connects clients. If it is nil, the system dialer is used.
	dial func(ctx context.Context, network, addr string) (net.Conn, error)
}

// clientOptions returns the options shared by all clients.
func (c *processCluster) clientOptions(more ...kgo.Opt) []kgo.Opt {
	if c.dial != nil {
		more = append(more, kgo.Dialer(c.dial))
	}
	return append(more, kgo.SeedBrokers(c.clients...), kgo.MetadataMinAge(100*time.Millisecond))
}

func (c *processCluster) start(ids ...int) {
	c.t.Helper()
	for _, id := range ids {
		if killed := c.nodes[id-1]; killed != nil { // the old process locks the directory until it exits
			_ = killed.Wait(c.t.Context())
		}
		var by []string
		if c.by != nil {
			by = c.by(id)
		}
		c.nodes[id-1] = procs.StartVia(c.t, by, "node", strconv.Itoa(id), filepath.Join(c.dir, strconv.Itoa(id)), strings.Join(c.raft, ","), strings.Join(c.clients, ","))
	}
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	for _, id := range ids {
		line, err := c.nodes[id-1].Line(ctx)
		require.NoError(c.t, err, "node %d", id)
		require.Equal(c.t, "ready", line)
	}
}

// leader returns the leader of the topic's partition 0.
func (c *processCluster) leader() int {
	c.t.Helper()
	client, err := kgo.NewClient(c.clientOptions()...)
	require.NoError(c.t, err)
	defer client.Close()
	var led kadm.PartitionDetail
	require.Eventually(c.t, func() bool {
		m, err := kadm.NewClient(client).Metadata(c.t.Context(), "t")
		led = m.Topics["t"].Partitions[0]
		return err == nil && led.Leader > 0 && led.Err == nil
	}, time.Minute, 10*time.Millisecond)
	return int(led.Leader)
}

// TestProcesses runs nodes as real processes while a Kafka client produces. It kills the leader and
// then all nodes with SIGKILL, pauses the leader with SIGSTOP, and checks that acknowledged records
// survive.
func TestProcesses(t *testing.T) {
	testenv.SoakOnly(t, "starts processes")
	c := &processCluster{t: t, dir: t.TempDir(), raft: addrtest.FreeN(t, 3), clients: addrtest.FreeN(t, 3), nodes: make([]*procs.Proc, 3)}
	c.start(1, 2, 3)
	h := history.New(1)
	stop := make(chan struct{})
	produced := make(chan error, 1)
	go func() { produced <- c.produce(h, stop) }()

	hold := func() { time.Sleep(time.Second) } // let the client run
	hold()
	killed := c.leader()
	require.NoError(t, c.nodes[killed-1].Kill())
	hold()
	c.start(killed)
	hold()
	stopped := c.nodes[c.leader()-1]
	require.NoError(t, stopped.Stop())
	time.Sleep(3 * time.Second) // longer than the session timeout
	require.NoError(t, stopped.Continue())
	hold()
	for _, n := range c.nodes {
		require.NoError(t, n.Kill())
	}
	c.start(1, 2, 3)
	hold()
	close(stop)
	require.NoError(t, <-produced)

	r, err := c.read(h, 0)
	require.NoError(t, err)
	h.Replica(r)
	report := h.Check()
	t.Log(report)
	require.NoError(t, report.Err())
	require.Greater(t, report.Acked, 100)
	for _, n := range c.nodes {
		require.NoError(t, n.End(t.Context()))
	}
}

func processPartition(number int32) history.Partition {
	return history.Partition{Topic: "t", Number: number}
}

// produce sends values from a succession of idempotent producers.
func (c *processCluster) produce(h *history.History, stop <-chan struct{}) error {
	t := c.t
	for life := 0; ; life++ {
		client, err := kgo.NewClient(c.clientOptions(kgo.AllowAutoTopicCreation(), kgo.DefaultProduceTopic("t"),
			kgo.RecordDeliveryTimeout(5*time.Second), kgo.ProduceRequestTimeout(2*time.Second), kgo.ProducerLinger(0),
			kgo.RecordPartitioner(kgo.ManualPartitioner()))...)
		if err != nil {
			return err
		}
		producer := fmt.Sprintf("p%d", life)
		for n := range int64(500) {
			select {
			case <-stop:
				err := client.Flush(t.Context())
				client.Close()
				return err
			case <-time.After(2 * time.Millisecond):
			}
			value, to := fmt.Sprintf("%s-%d", producer, n), int32(n)%max(c.partitions, 1)
			call := h.Begin(producer, history.Send{Partition: processPartition(to), Producer: producer, Sequence: n, Values: []string{value}, Idempotent: true})
			client.Produce(t.Context(), &kgo.Record{Partition: to, Value: []byte(value)}, func(r *kgo.Record, err error) {
				if err == nil {
					call.OK(history.Result{Offset: r.Offset})
				} else {
					call.Unknown(err)
				}
			})
		}
		err = client.Flush(t.Context())
		client.Close()
		if err != nil {
			return err
		}
	}
}

// read reads a partition from start to end.
func (c *processCluster) read(h *history.History, number int32) (history.Replica, error) {
	r := history.Replica{Name: "the cluster", Partition: processPartition(number)}
	for _, o := range h.Ops() {
		if a, ok := o.Action.(history.Send); ok && a.Partition == r.Partition && o.Outcome == history.OK {
			r.End = max(r.End, o.Result.Offset+1)
		}
	}
	client, err := kgo.NewClient(c.clientOptions(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{"t": {number: kgo.NewOffset().AtStart()}}))...)
	if err != nil {
		return r, err
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(c.t.Context(), time.Minute)
	defer cancel()
	for int64(len(r.Records)) < r.End {
		fetches := client.PollFetches(ctx)
		if ctx.Err() != nil {
			return r, fmt.Errorf("read %d records of %d: %w", len(r.Records), r.End, ctx.Err())
		}
		fetches.EachRecord(func(rec *kgo.Record) {
			r.Records = append(r.Records, history.Record{Offset: rec.Offset, Value: string(rec.Value)})
		})
	}
	r.End = max(r.End, r.Records[len(r.Records)-1].Offset+1)
	return r, nil
}

func TestMain(m *testing.M) {
	procs.Main(map[string]func(*procs.Child) error{"node": runNode})
	testenv.Main(m)
}
