//go:build linux

package power

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/history"
	"github.com/leatlog/leat/internal/test/testenv"
)

var (
	powerSeeds    = flag.Int("leat.power-seeds", 1, "number of TestPower runs, with consecutive seeds")
	powerSeed     = flag.Uint64("leat.power-seed", 0, "seed of the first TestPower run; 0 picks a random seed")
	powerDuration = flag.Duration("leat.power-duration", 6*time.Second, "how long each TestPower run injects power losses")
	powerHistory  = flag.String("leat.power-history", "", "file to which a failed TestPower run writes its history")
)

const (
	// nodes is the cluster size.
	nodes = 3
	// shards is the number of shards shared by the topics.
	shards = 3
	// settleTimeout is the timeout, after the last power loss, for all data to be readable and all
	// shards to be fully replicated. It allows for slow test machines.
	settleTimeout = 3 * time.Minute
)

// TestPower repeatedly cuts the power under client load, first to a standalone Log and then to the
// cluster that it becomes. It checks that nothing acknowledged is lost.
func TestPower(t *testing.T) {
	testenv.SoakOnly(t, "uses the real clock and new seeds")
	seed := cmp.Or(*powerSeed, rand.Uint64()>>1)
	for range *powerSeeds {
		if !t.Run(fmt.Sprint(seed), func(t *testing.T) { runPower(t, seed) }) {
			return
		}
		seed++
	}
}

func runPower(t *testing.T, seed uint64) {
	t.Logf("replay with: make torture-power SEEDS=1 SEED=%d DURATION=%v", seed, *powerDuration)
	rng := rand.New(rand.NewPCG(seed, 1))
	ms := newMachines(t, rng)
	ms.start(ms.all[0])

	h := history.New(seed)
	h.Declare(bankTopic, history.Topic{Transactional: true})
	calls, end := context.WithCancel(t.Context())
	ctx, stop := context.WithCancel(calls)
	defer stop()
	c := &clients{ctx: ctx, calls: calls, h: h, addrs: ms.clients}
	defer c.running.Wait()
	defer end()
	client, err := c.client()
	require.NoError(t, err)
	defer client.Close()
	created, err := kadm.NewClient(client).CreateTopics(ctx, partitions, -1, nil, recordsTopic, bankTopic)
	require.NoError(t, errors.Join(err, created.Error()))

	c.start(seed)
	losePower := func(within time.Duration, of []*machine) {
		for until := time.Now().Add(within); time.Now().Before(until); {
			c.pause(time.Duration(rng.IntN(1000)) * time.Millisecond)
			first := rng.IntN(len(of))
			some := of[first:min(len(of), first+1+rng.IntN(len(of)))]
			h.Note("nemesis", history.Fault{What: fmt.Sprintf("%d machines lose power", len(some))})
			ms.cut(some...)
		}
	}
	losePower(*powerDuration/3, ms.all[:1])
	// Convert the Log to a cluster node, with power losses during the conversion too.
	ms.raft = addrtest.FreeN(t, nodes)
	require.NoError(t, ms.losePower(ctx, ms.all[0]))
	ms.start(ms.all...)
	ms.shards()
	losePower(*powerDuration*2/3, ms.all)
	c.pause(time.Second)
	stop()
	c.running.Wait()
	require.NoError(t, c.failed)

	read(t, c, h)
	ms.compare(h)
	report := h.Check()
	t.Logf("%v; %d power losses", report, ms.losses.Load())
	if report.Err() != nil && *powerHistory != "" {
		var ops strings.Builder
		for _, o := range h.Ops() {
			fmt.Fprintln(&ops, o)
		}
		require.NoError(t, os.WriteFile(*powerHistory, []byte(ops.String()), 0o600))
	}
	require.NoError(t, report.Err())
	require.Positive(t, min(report.Acked, report.Transactions, report.Commits, report.RecordsRead))
	for _, m := range ms.all {
		require.NoError(t, m.proc.End(t.Context()), "node %d", m.id)
	}
}

// read waits for open transactions to end and reads all committed records.
func read(t *testing.T, c *clients, h *history.History) {
	ctx, cancel := context.WithTimeout(t.Context(), settleTimeout)
	defer cancel()
	client, err := c.client(kgo.ConsumeTopics(recordsTopic, bankTopic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	require.NoError(t, err)
	defer client.Close()
	remaining, all := 0, make(map[history.Partition]*history.Replica)
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, recordsTopic, bankTopic)
	require.NoError(t, errors.Join(err, ends.Error()))
	ends.Each(func(end kadm.ListedOffset) {
		p := history.Partition{Topic: end.Topic, Number: end.Partition}
		all[p] = &history.Replica{Name: "the cluster", Partition: p, End: end.Offset}
		if end.Offset > 0 {
			remaining++
		}
	})
	require.Len(t, all, 2*partitions)
	for remaining > 0 {
		fetches := client.PollFetches(ctx)
		require.NoError(t, ctx.Err(), "invariant 12 or 19: %d partitions cannot be read to their ends", remaining)
		fetches.EachRecord(func(r *kgo.Record) {
			replica := all[history.Partition{Topic: r.Topic, Number: r.Partition}]
			if !r.Attrs.IsControl() {
				replica.End = max(replica.End, r.Offset+1) // the record may have been in flight when the end offsets were listed
				replica.Records = append(replica.Records, history.Record{Offset: r.Offset, Value: string(r.Value)})
			}
			if r.Offset == ends[r.Topic][r.Partition].Offset-1 {
				remaining--
			}
		})
	}
	for _, replica := range all {
		h.Replica(*replica)
	}
}
