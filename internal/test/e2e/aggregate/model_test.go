package aggregate

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

// Three programs deploy version 2, roll back and deploy it again, while nodes crash. The seed selects a standalone Log or a
// cluster, the placement of the topics, and whether the writers are elected or compete.
func TestAggregateMatchesAPlainFold(t *testing.T) {
	for seed := range uint64(testenv.Size(6, 48)) {
		if testenv.Soak() {
			seed += testenv.Seed() << 8
		}
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			testenv.GateRuns(t, "0", "2", "3", "4") // each topology, and both kinds of writers
			synctest.Test(t, func(t *testing.T) { newModel(t, seed).run() })
		})
	}
}

type model struct {
	*site   // dialed
	seed    uint64
	cluster *replicationtest.Cluster // nil if standalone
	logOf   func(program int) *leat.Log

	programs                [3]atomic.Pointer[program]
	acknowledged, attempted atomic.Int64
	checked                 atomic.Int64 // calls of Sync
}

type program struct {
	*aggregate
	log     *leat.Log
	version int
}

func newModel(t *testing.T, seed uint64) *model {
	m := &model{seed: seed}
	options := []leattest.Option{quiet, replicationtest.WithSeed(seed), leattest.WithConfig(func(c *leat.Config) {
		seam.Of(c).NoElection, c.TopicDefaults.Spread = seed/3%2 == 1, seed%3 == 2
	})}
	if seed%3 == 0 {
		l := leattest.New(t, options...)
		m.site = newSite(t, leattest.Dial(t, l, quiet))
		kafka := kafkaOf(t, l)
		m.kafka = func() []kgo.Opt { return kafka }
		m.logOf = func(p int) *leat.Log { return []*leat.Log{l, l, m.log}[p] }
	} else {
		c := replicationtest.NewCluster(t, 3, options...)
		c.SlowAll(replicationtest.Link{Latency: time.Millisecond, Jitter: 4 * time.Millisecond})
		m.site, m.cluster = newSite(t, c.DialLog(quiet)), c
		m.kafka = func() []kgo.Opt { return []kgo.Opt{kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial)} }
		m.logOf = func(p int) *leat.Log { return []*leat.Log{c.Node(1), c.Node(2), m.log}[p] }
	}
	m.rng = rand.New(rand.NewPCG(seed, 0))
	return m
}

func (m *model) run() {
	for p := range m.programs {
		m.deploy(p, 1)
	}
	running, stop := context.WithCancel(m.ctx)
	var background sync.WaitGroup
	defer background.Wait()
	defer stop()
	repeat := func(stream uint64, step func(*rand.Rand)) {
		background.Go(func() {
			rng := rand.New(rand.NewPCG(m.seed, stream))
			for base.Sleep(running, base.SystemClock{}, time.Duration(rng.IntN(500))*time.Millisecond) == nil {
				step(rng)
			}
		})
	}
	repeat(1, m.write)
	for p := range m.programs {
		repeat(2+uint64(p), func(*rand.Rand) { m.readOwnWrites(p) })
	}
	for _, step := range [][2]int{{0, 2}, {2, 2}, {0, 1}, {2, 1}, {1, 2}, {2, 2}, {0, 2}} {
		time.Sleep(time.Duration(m.rng.IntN(2500)) * time.Millisecond)
		m.disturb()
		m.deploy(step[0], step[1])
	}
	stop()
	background.Wait()
	m.abort() // the source ends in aborted records and markers
	m.exact(m.open(config{}), 1)
	for p := range m.programs {
		m.exact(m.programs[p].Load().aggregate, 2)
	}
	require.Greater(m, m.checked.Load(), int64(20))
}

func (m *model) deploy(p, version int) {
	if old := m.programs[p].Swap(nil); old != nil {
		require.NoError(m, old.Close())
	}
	ctx, cancel := context.WithTimeout(m.ctx, 2*time.Minute)
	defer cancel()
	l := m.logOf(p)
	require.NoError(m, l.KeepRunning(ctx, func() error {
		a, err := openTotals(ctx, l, foldOf(version), config{Version: version})
		if err == nil {
			m.programs[p].Store(&program{a, l, version})
		}
		return err
	}))
}

// write produces a single record, or a transaction across partitions.
func (m *model) write(rng *rand.Rand) {
	records := randomEvents(rng, 1+rng.IntN(2)*rng.IntN(20))
	m.attempted.Add(int64(len(records)))
	if m.log.Update(m.ctx, func(tx *leat.Tx) error { return tx.Produce(records...) }) == nil {
		m.acknowledged.Add(int64(len(records)))
	}
}

func (m *model) readOwnWrites(p int) {
	a, least := m.programs[p].Load(), m.acknowledged.Load()
	if a == nil {
		return
	}
	ctx, cancel := context.WithTimeout(m.ctx, 90*time.Second)
	defer cancel()
	var table *leat.TypedTable[key, total]
	err := a.log.KeepRunning(ctx, func() (err error) {
		table, err = a.Sync(ctx)
		return err
	})
	if err != nil {
		ended := m.programs[p].Load() != a || m.cluster != nil && m.cluster.Killed(a.log)
		assert.True(m, ended, "Sync of program %d: %v", p, err)
	} else if got, _, err := table.Get(ctx, all); err == nil {
		m.checked.Add(1)
		assert.True(m, least <= got.Count && got.Count <= m.attempted.Load(), "%d events after Sync, want %d to %d", got.Count, least, m.attempted.Load())
	}
}

func (m *model) disturb() {
	switch action, node := m.rng.IntN(10), 1+m.rng.IntN(3); {
	case action < 3:
		m.abort()
	case action < 4:
		_ = m.log.AddPartitions(m.ctx, "events", m.events.Untyped().NumPartitions()+1) // may fail during an election
	case m.cluster == nil:
		m.deploy(node-1, m.programs[node-1].Load().version)
	case action < 6:
		m.cluster.Isolate(node)
		time.Sleep(time.Duration(m.rng.IntN(14)) * time.Second)
		m.cluster.Rejoin(node)
	default:
		m.cluster.Crash(100*m.rng.IntN(2), node)
		time.Sleep(time.Duration(m.rng.IntN(5000)) * time.Millisecond)
		if m.cluster.Start(node); node < 3 {
			m.deploy(node-1, m.programs[node-1].Load().version)
		}
	}
}

// abort keeps a Kafka transaction open while other records are acknowledged. After an error, its timeout aborts it.
func (m *model) abort() {
	client, err := kgo.NewClient(append(m.kafka(), kgo.TransactionalID("aborter"), kgo.TransactionTimeout(10*time.Second), kgo.ProducerLinger(0))...)
	require.NoError(m, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(m.ctx, 20*time.Second)
	defer cancel()
	if _, _, err := client.ProducerID(ctx); err != nil || client.BeginTransaction() != nil {
		return
	}
	for _, r := range randomEvents(m.rng, 4) {
		client.ProduceSync(ctx, &kgo.Record{Topic: r.Topic, Key: r.Key, Value: r.Value})
	}
	time.Sleep(time.Second)
	_ = client.EndTransaction(ctx, kgo.TryAbort)
}

func TestLargeBacklogMatchesAPlainFold(t *testing.T) {
	everywhere(t, func(s *site) {
		for range 3 {
			s.add(3000)
		}
		s.exact(s.open(config{}), 1)
	})
}
