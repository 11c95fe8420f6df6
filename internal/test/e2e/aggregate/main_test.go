// Package aggregate tests aggregates, windows and Log.WaitProcessed through the public API.
package aggregate

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestMain(m *testing.M) { testenv.Main(m) }

type event struct {
	Country string
	At      time.Time
	Units   int64
}

type key struct {
	Grain, Name string
	Start       time.Time
}

type total struct{ Count, Units int64 }

type (
	record    = leat.TypedRecord[string, event]
	config    = leat.AggregateConfig[key]
	aggregate = leat.Aggregate[key, total]
	foldFunc  = func(key, *total, record) error
)

var (
	quiet   = leattest.WithConfig(func(c *leat.Config) { c.Logger = slog.New(slog.DiscardHandler) })
	minutes = leat.Every(time.Minute)
	all     = key{Grain: "all"}
)

// rowsOf has rows that mix partitions, and one whose Units depend on the order within a partition.
func rowsOf(r record) []key {
	return []key{{"minute", r.Key, minutes.Start(r.Value.At)}, {Grain: "country", Name: r.Value.Country}, all, {Grain: "order", Name: fmt.Sprint(r.Partition)}}
}

func foldOf(version int) foldFunc {
	return func(k key, t *total, r record) error {
		if t.Count++; k.Grain == "order" {
			t.Units *= 1000003
		}
		t.Units += r.Value.Units * int64(max(1, version))
		return nil
	}
}

func openEvents(ctx context.Context, l *leat.Log) (*leat.TypedTopic[string, event], error) {
	return leat.OpenTopic(ctx, l, "events", leat.StringCodec(), leat.JSONCodec[event](), leat.TopicConfig{Partitions: 3})
}

func openTotals(ctx context.Context, l *leat.Log, fold foldFunc, cfg config) (*aggregate, error) {
	events, err := openEvents(ctx, l)
	if err != nil {
		return nil, err
	}
	return leat.OpenAggregate(ctx, events, "totals", leat.TupleCodec[key](), leat.JSONCodec[total](), rowsOf, fold, cfg)
}

func randomEvents(rng *rand.Rand, n int) (records []leat.Record) {
	for range n {
		at := time.Now().UTC().Add(-time.Duration(rng.IntN(5)*rng.IntN(2)) * time.Hour)
		records = append(records, eventOf(fmt.Sprint("c", rng.IntN(30)), event{fmt.Sprint("x", rng.IntN(3)), at, 1 + rng.Int64N(100)}))
	}
	return records
}

func eventOf(customer string, e event) leat.Record {
	value, _ := leat.JSONCodec[event]().Encode(e)
	return leat.Record{Topic: "events", Key: []byte(customer), Value: value}
}

// site is a Log with the topic events.
type site struct {
	*testing.T
	ctx    context.Context
	log    *leat.Log
	events *leat.TypedTopic[string, event]
	rng    *rand.Rand
	kafka  func() []kgo.Opt
}

func newSite(t *testing.T, l *leat.Log) *site {
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Hour) // catches a wait that never ends
	t.Cleanup(cancel)
	events, err := openEvents(ctx, l)
	require.NoError(t, err)
	return &site{t, ctx, l, events, rand.New(rand.NewPCG(1, 1)), func() []kgo.Opt { return kafkaOf(t, l) }}
}

func kafkaOf(t *testing.T, l *leat.Log) []kgo.Opt {
	addr, dial := leattest.ServeKafkaInMemory(t, l)
	return []kgo.Opt{kgo.SeedBrokers(addr), kgo.Dialer(dial)}
}

func standalone(t *testing.T, test func(*site), options ...leattest.Option) {
	synctest.Test(t, func(t *testing.T) { test(newSite(t, leattest.New(t, append(options, quiet)...))) })
}

// everywhere runs a test with a standalone Log, a dialed one, and a node of a cluster whose topics are in different shards.
func everywhere(t *testing.T, test func(*site)) {
	t.Run("standalone", func(t *testing.T) { standalone(t, test) })
	t.Run("dialed", func(t *testing.T) {
		standalone(t, func(server *site) {
			s := newSite(server.T, leattest.Dial(server.T, server.log, quiet))
			s.kafka = server.kafka
			test(s)
		})
	})
	t.Run("cluster", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := replicationtest.NewCluster(t, 3, quiet, leattest.WithConfig(func(c *leat.Config) { c.TopicDefaults.Spread = true }))
			c.SlowAll(replicationtest.Link{Latency: time.Millisecond})
			s := newSite(t, c.Node(2))
			s.kafka = func() []kgo.Opt { return []kgo.Opt{kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial)} }
			test(s)
		})
	})
}

func (s *site) produce(records ...leat.Record) {
	s.Helper()
	require.NoError(s, s.log.Update(s.ctx, func(tx *leat.Tx) error { return tx.Produce(records...) }))
}

func (s *site) add(n int) { s.produce(randomEvents(s.rng, n)...) }

func (s *site) open(cfg config) *aggregate { return s.openWith(foldOf(cfg.Version), cfg) }

func (s *site) openWith(fold foldFunc, cfg config) *aggregate {
	s.Helper()
	a, err := openTotals(s.ctx, s.log, fold, cfg)
	require.NoError(s, err)
	return a
}

func (s *site) sync(a *aggregate) *leat.TypedTable[key, total] {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, time.Minute)
	defer cancel()
	table, err := a.Sync(ctx)
	require.NoError(s, err)
	return table
}

func (s *site) contents(table *leat.TypedTable[key, total]) map[key]total {
	got := map[key]total{}
	for r, err := range table.All().Scan(s.ctx) {
		require.NoError(s, err)
		got[r.Key] = r.Value
	}
	return got
}

func (s *site) count(a *aggregate) int64 { s.Helper(); return s.contents(s.sync(a))[all].Count }

// plainFold folds what the source has into a map.
func (s *site) plainFold(version int) map[key]total {
	c, err := s.log.NewConsumer(leat.Assign("events"))
	require.NoError(s, err)
	defer c.Close()
	want := map[key]total{}
	for r, err := range s.events.DecodeAll(c.RecordsToEnd(s.ctx)) {
		require.NoError(s, err)
		for _, k := range rowsOf(r) {
			t := want[k]
			require.NoError(s, foldOf(version)(k, &t, r))
			want[k] = t
		}
	}
	return want
}

func (s *site) exact(a *aggregate, version int) *aggregate {
	s.Helper()
	got := s.contents(s.sync(a))
	require.Equal(s, s.plainFold(version), got)
	return a
}

// failure returns the error of OpenAggregate or of the first Sync.
func (s *site) failure(fold foldFunc, cfg config) error {
	a, err := openTotals(s.ctx, s.log, fold, cfg)
	if err != nil {
		return err
	}
	defer a.Close()
	return s.syncError(a)
}

func (s *site) syncError(a *aggregate) error {
	ctx, cancel := context.WithTimeout(s.ctx, time.Minute)
	defer cancel()
	_, err := a.Sync(ctx)
	return err
}

// trim deletes all records of the source.
func (s *site) trim() {
	infos, err := s.events.Untyped().PartitionInfos(s.ctx)
	require.NoError(s, err)
	for _, info := range infos {
		p, err := s.events.Untyped().Partition(info.Partition)
		require.NoError(s, err)
		require.NoError(s, p.DeleteRecords(s.ctx, info.HighWatermark))
	}
}

func (s *site) exists(topic string) bool {
	_, err := s.log.Topic(s.ctx, topic)
	return err == nil
}

func (s *site) kafkaClient(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(s.kafka(), append(options, kgo.ProducerLinger(0))...)...)
	require.NoError(s, err)
	s.Cleanup(client.Close)
	return client
}

// beginTransaction produces events in a Kafka transaction, and returns the function that ends it.
func (s *site) beginTransaction(n int) (end func(kgo.TransactionEndTry)) {
	client := s.kafkaClient(kgo.TransactionalID("t"), kgo.TransactionTimeout(time.Minute))
	require.NoError(s, client.BeginTransaction())
	for _, r := range randomEvents(s.rng, n) {
		require.NoError(s, client.ProduceSync(s.ctx, &kgo.Record{Topic: r.Topic, Key: r.Key, Value: r.Value}).FirstErr())
	}
	return func(how kgo.TransactionEndTry) { require.NoError(s, client.EndTransaction(s.ctx, how)) }
}

func byCustomer(r record) []string { return []string{r.Key} }

func (s *site) getError(table *leat.TypedTable[key, total]) error {
	_, _, err := table.Get(s.ctx, all)
	return err
}

func (s *site) openByName() *leat.TypedTable[key, total] {
	table, err := leat.OpenTable(s.ctx, s.log, "totals.v1", leat.TupleCodec[key](), leat.JSONCodec[total](), leat.TopicConfig{})
	require.NoError(s, err)
	return table
}

// storedRows returns the rows of version 1, also if they are not current.
func (s *site) storedRows() map[key]total { return s.contents(s.openByName().AllowBehind()) }
