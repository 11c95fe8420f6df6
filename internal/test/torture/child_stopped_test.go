//go:build unix

package torture

import (
	"context"
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/history"
	"github.com/leatlog/leat/internal/test/procs"
)

var stoppedFor = flag.Duration("leat.stopped", 0, "how long TestStoppedProcesses pauses each node, such as 30s; 0 skips the test")

// TestStoppedProcesses pauses each of three nodes in turn with SIGSTOP for a long time, while a
// client produces to several partitions and a group consumes them. A resumed node is unaware of the
// pause and may believe it is still a leader and coordinator.
//
// A client that bootstraps from the paused node waits for that response longer than its records'
// delivery timeout, so some producer instances send nothing.
func TestStoppedProcesses(t *testing.T) {
	if *stoppedFor == 0 {
		t.Skip("takes minutes; make torture-stopped runs it")
	}
	c := &processCluster{t: t, dir: t.TempDir(), partitions: 6, raft: addrtest.FreeN(t, 3), clients: addrtest.FreeN(t, 3), nodes: make([]*procs.Proc, 3)}
	c.start(1, 2, 3)
	require.NoError(t, c.createTopic())
	h := history.New(1)
	stop := make(chan struct{})
	produced := make(chan error, 1)
	go func() { produced <- c.produce(h, stop) }()
	ctx, leave := context.WithCancel(t.Context())
	var group sync.WaitGroup
	defer group.Wait()
	defer leave()
	members := []string{"member1", "member2"}
	for _, name := range members {
		group.Go(func() { c.consume(ctx, h, name) })
	}

	const between = 5 * time.Second // clients keep running between pauses, as they do during them
	time.Sleep(between)
	for i, n := range c.nodes {
		h.Note("nemesis", history.Fault{What: fmt.Sprintf("node %d is stopped", i+1)})
		require.NoError(t, n.Stop())
		h.Note("nemesis", history.Heal{Within: 20 * time.Second}) // the other nodes continue without it
		time.Sleep(*stoppedFor)
		h.Note("nemesis", history.Fault{What: fmt.Sprintf("node %d goes on", i+1)})
		require.NoError(t, n.Continue())
		time.Sleep(between)
	}
	close(stop)
	require.NoError(t, <-produced)
	require.Eventually(t, func() bool { return unread(h) == 0 }, time.Minute, 100*time.Millisecond, "the group does not read all there is")
	h.Note("main", history.Drained{Readers: members})
	for p := range c.partitions {
		r, err := c.read(h, p)
		require.NoError(t, err)
		h.Replica(r)
	}
	report := h.Check()
	t.Log(report)
	require.NoError(t, report.Err())
	require.Greater(t, report.Acked, 100)
	require.Positive(t, report.Commits)
	leave()
	group.Wait()
	for _, n := range c.nodes {
		require.NoError(t, n.End(t.Context()))
	}
}

func (c *processCluster) createTopic() error {
	client, err := kgo.NewClient(c.clientOptions()...)
	if err != nil {
		return err
	}
	defer client.Close()
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = "t", c.partitions, 3
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Topics = append(req.Topics, topic)
	resp, err := req.RequestWith(c.t.Context(), client)
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.Topics[0].ErrorCode)
}

// unread returns the number of acknowledged records that have not been consumed.
func unread(h *history.History) (n int) {
	seen := make(map[string]bool)
	for _, o := range h.Ops() {
		for _, r := range o.Result.Records {
			seen[r.Value] = true
		}
	}
	for _, o := range h.Ops() {
		if a, ok := o.Action.(history.Send); ok && o.Outcome == history.OK && !seen[a.Values[0]] {
			n++
		}
	}
	return n
}

// consume consumes and commits as a group member until ctx is done.
func (c *processCluster) consume(ctx context.Context, h *history.History, name string) {
	own := func(_ context.Context, client *kgo.Client, given map[string][]int32) {
		_, generation := client.GroupMetadata()
		for _, p := range given["t"] {
			h.Note(name, history.Seek{Partition: processPartition(p), Position: history.None})
			h.Note(name, history.Own{Group: "g", Partition: processPartition(p), Member: name, Generation: int64(generation)})
		}
	}
	client, err := kgo.NewClient(c.clientOptions(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("t"), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(time.Second), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.OnPartitionsAssigned(own))...)
	if err != nil {
		c.t.Error(err)
		return
	}
	defer client.CloseAllowingRebalance()
	for ctx.Err() == nil {
		begun := h.Since()
		fetches := client.PollFetches(ctx)
		offsets := make(map[int32]kgo.EpochOffset)
		fetches.EachPartition(func(p kgo.FetchTopicPartition) {
			var records []history.Record
			for _, r := range p.Records {
				records = append(records, history.Record{Offset: r.Offset, Value: string(r.Value)})
				offsets[p.Partition] = kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1}
			}
			if len(records) > 0 {
				h.Add(history.Op{Client: name, Action: history.Read{Partition: processPartition(p.Partition), Position: records[0].Offset},
					Start: begun, End: h.Since(), Outcome: history.OK, Result: history.Result{Records: records}})
			}
		})
		if len(offsets) > 0 {
			c.commit(ctx, h, name, client, offsets)
		}
		client.AllowRebalance()
	}
}

// commit commits offsets in the generation in which they were polled. The generation cannot change
// until the client allows a rebalance.
func (c *processCluster) commit(ctx context.Context, h *history.History, name string, client *kgo.Client, offsets map[int32]kgo.EpochOffset) {
	_, generation := client.GroupMetadata()
	calls := make(map[int32]history.Call)
	for p, o := range offsets {
		calls[p] = h.Begin(name, history.Commit{Group: "g", Partition: processPartition(p), Member: name, Generation: int64(generation), Offset: o.Offset})
	}
	client.CommitOffsetsSync(ctx, map[string]map[int32]kgo.EpochOffset{"t": offsets}, func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		if err != nil {
			for _, call := range calls {
				call.Unknown(err)
			}
			return
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					calls[p.Partition].Unknown(err)
				} else {
					calls[p.Partition].OK(history.Result{})
				}
			}
		}
	})
}
