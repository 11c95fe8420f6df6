package mirror_test

import (
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/mirror"
)

// Records are written while links fail, both Logs lose power, and two mirrors of one name crash and replace each other.
func TestRandomFaults(t *testing.T) {
	t.Parallel()
	for i := range testenv.Size[uint64](3, 100) {
		seed := testenv.Seed() + i
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			inBothModes(t, func(t *testing.T, w *world) { randomFaults(t, w, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func randomFaults(t *testing.T, w *world, random *rand.Rand) {
	const partitions = 3
	w.source.create("in", leat.TopicConfig{Partitions: partitions, Retention: leat.Forever})
	start := func() *running { return w.start(func(c *mirror.Config) { c.DeleteAfter = time.Second }) }
	mirrors, sent := []*running{start(), start()}, make([]int, partitions)
	apis := []kmsg.Key{kmsg.Produce, kmsg.Fetch, kmsg.OffsetCommit, kmsg.OffsetFetch, kmsg.InitProducerID, kmsg.TxnOffsetCommit, kmsg.EndTxn, kmsg.SyncGroup}
	for range 120 {
		s := []*site{w.source, w.target}[random.IntN(2)]
		switch random.IntN(16) {
		case 0:
			s.link.cut()
		case 1:
			s.link.before(apis[random.IntN(len(apis))], s.link.loseResponses)
		case 2, 3, 4, 5:
			s.link.restore()
		case 6:
			s.link.net.ResetAll()
		case 7:
			s.link.net.SlowAll(faultnet.Conditions{Latency: time.Duration(random.IntN(200)) * time.Millisecond, BreakChance: float64(random.IntN(2)) / 50})
		case 8:
			s.link.net.Node("site").Crash()
			s.disk.Crash(0)
			s.close()
			s.open()
		case 9:
			i := random.IntN(len(mirrors))
			w.crash(mirrors[i])
			mirrors[i] = start()
		}
		p, n := random.IntN(partitions), 1+random.IntN(20)
		w.source.add(int32(p), numbers(sent[p], sent[p]+n)...)
		sent[p] += n
		time.Sleep(time.Duration(random.IntN(1<<random.IntN(16))) * time.Millisecond)
	}
	for _, s := range []*site{w.source, w.target} {
		s.link.before(-1, nil)
		s.link.net.Fast()
		s.link.restore()
	}
	for _, m := range mirrors {
		m.flush()
	}
	for p, n := range sent {
		got := w.target.copies(int32(p))
		if !w.exactlyOnce {
			got = firsts(got)
		}
		require.Equal(t, numbers(0, n), got)
		require.Zero(t, mirrors[0].partition(p).Lost)
	}
}
