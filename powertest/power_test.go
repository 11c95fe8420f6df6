//go:build linux

package powertest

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
	powerSeeds    = flag.Int("leat.power-seeds", 1, "runs of TestPower, each with the next seed")
	powerSeed     = flag.Uint64("leat.power-seed", 0, "seed of the first run of TestPower; 0 takes a new one")
	powerDuration = flag.Duration("leat.power-duration", 6*time.Second, "for how long a run of TestPower takes the power from machines")
	powerHistory  = flag.String("leat.power-history", "", "a file for the calls of a run of TestPower that fails")
)

const (
	// nodes is how many a cluster has.
	nodes = 3
	// shards is how many topics share.
	shards = 3
	// settleWithin is how soon all can be read after the last power loss, and each shard has its
	// replicas. It is long because machines that run tests are slow.
	settleWithin = 3 * time.Minute
)

// TestPower takes the power from the machine of a Log and from those of a cluster that it becomes, again and
// again while clients use them, and sees that nothing is lost of what these were told.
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
	made, err := kadm.NewClient(client).CreateTopics(ctx, partitions, -1, nil, recordsTopic, bankTopic)
	require.NoError(t, errors.Join(err, made.Error()))

	c.start(seed)
	lose := func(within time.Duration, of []*machine) {
		for until := time.Now().Add(within); time.Now().Before(until); {
			c.pause(time.Duration(rng.IntN(1000)) * time.Millisecond)
			first := rng.IntN(len(of))
			some := of[first:min(len(of), first+1+rng.IntN(len(of)))]
			h.Note("nemesis", history.Fault{What: fmt.Sprintf("%d machines lose power", len(some))})
			ms.cut(some...)
		}
	}
	lose(*powerDuration/3, ms.all[:1])
	// The Log becomes a node, and its power goes then, too.
	ms.raft = addrtest.FreeN(t, nodes)
	require.NoError(t, ms.lose(ctx, ms.all[0]))
	ms.start(ms.all...)
	ms.shards()
	lose(*powerDuration*2/3, ms.all)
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

// read reads all that was committed, once no transaction is open.
func read(t *testing.T, c *clients, h *history.History) {
	ctx, cancel := context.WithTimeout(t.Context(), settleWithin)
	defer cancel()
	client, err := c.client(kgo.ConsumeTopics(recordsTopic, bankTopic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	require.NoError(t, err)
	defer client.Close()
	due, all := 0, make(map[history.Partition]*history.Replica)
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, recordsTopic, bankTopic)
	require.NoError(t, errors.Join(err, ends.Error()))
	ends.Each(func(end kadm.ListedOffset) {
		p := history.Partition{Topic: end.Topic, Number: end.Partition}
		all[p] = &history.Replica{Name: "the cluster", Partition: p, End: end.Offset}
		if end.Offset > 0 {
			due++
		}
	})
	require.Len(t, all, 2*partitions)
	for due > 0 {
		fetches := client.PollFetches(ctx)
		require.NoError(t, ctx.Err(), "invariant 12 or 19: %d partitions cannot be read to their ends", due)
		fetches.EachRecord(func(r *kgo.Record) {
			replica := all[history.Partition{Topic: r.Topic, Number: r.Partition}]
			if !r.Attrs.IsControl() {
				replica.End = max(replica.End, r.Offset+1) // of one that was on its way
				replica.Records = append(replica.Records, history.Record{Offset: r.Offset, Value: string(r.Value)})
			}
			if r.Offset == ends[r.Topic][r.Partition].Offset-1 {
				due--
			}
		})
	}
	for _, replica := range all {
		h.Replica(*replica)
	}
}
