package matrix

import (
	"context"
	"fmt"
	"iter"
	"log/slog"
	"math/rand/v2"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

const (
	partitions = 16
	roundTrip  = time.Millisecond
)

var sites = []site{
	{"embedded", realTime, (*env).embed, library},
	{"dialed over TCP", realTime, (*env).dialLoopback, library},
	{"dialed", virtualTime, (*env).dialSlowly, library},
	{"three nodes", virtualTime, (*env).formCluster, library},
	{"listener", realTime, (*env).listen, kafkaClient},
	{"CLI", realTime, (*env).buildCommand, commands},
}

// env is a site at one scale.
type env struct {
	t       *testing.T
	ctx     context.Context
	virtual bool
	n       int // the number of records, rows or jobs. At ten times the usual size, a table exceeds the block cache
	calls   int // how often a single call is timed

	log     *leat.Log
	peer    *leat.Log // another process, or else log
	addr    string    // of the listener
	command string    // the path of leat

	names  int
	orders *table
	events string
}

func quiet(c *leat.Config) { c.Logger = slog.New(slog.DiscardHandler) }

func (e *env) embed() {
	e.log = leattest.New(e.t, leattest.WithoutLeakCheck(), leattest.WithConfig(func(c *leat.Config) {
		*c = leat.Config{Dir: e.t.TempDir()}
		quiet(c)
	}))
	e.peer = e.log
}

func (e *env) listen() {
	e.embed()
	e.addr = leattest.ServeKafka(e.t, e.log, leat.WithKafkaDial())
}

func (e *env) dialLoopback() {
	e.listen()
	e.dial(leat.DialConfig{Addrs: []string{e.addr}})
}

func (e *env) dialSlowly() {
	e.peer = leattest.New(e.t, leattest.WithConfig(quiet))
	network := faultnet.New(1)
	network.SlowAll(faultnet.Conditions{Latency: roundTrip / 2})
	listener, err := network.Node("server").Listen("server:9092")
	e.must(err)
	served := make(chan error, 1)
	go func() {
		served <- e.peer.ServeKafka(e.ctx, listener, leat.WithKafkaDial(), leat.WithKafkaInsecure())
	}()
	e.t.Cleanup(func() { <-served })
	e.dial(leat.DialConfig{Addrs: []string{"server:9092"}, Dialer: func(ctx context.Context, _, addr string) (net.Conn, error) {
		return network.Node("client").Dial(ctx, addr)
	}})
}

func (e *env) dial(cfg leat.DialConfig) {
	cfg.Logger = slog.New(slog.DiscardHandler)
	log, err := leat.Dial(e.ctx, cfg)
	e.must(err)
	e.log = log
	e.t.Cleanup(func() { e.must(log.Close()) })
}

func (e *env) formCluster() {
	c := replicationtest.NewCluster(e.t, 3, leattest.WithConfig(quiet))
	c.SlowAll(replicationtest.Link{Latency: roundTrip / 2})
	for id := 1; id <= c.Len(); id++ {
		c.SlowDisk(id, time.Millisecond)
	}
	e.log, e.peer = c.Node(1), c.Node(2)
}

func (e *env) must(err error) {
	if err != nil {
		e.t.Helper()
		e.t.Fatal(err)
	}
}

// ok is must for a call whose result is not needed.
func (e *env) ok(_ any, err error) { e.t.Helper(); e.must(err) }

// name returns a name that no topic or group has.
func (e *env) name() string {
	e.names++
	return fmt.Sprint("name-", e.names)
}

// order takes about 300 B as JSON.
type order struct {
	Customer string
	Cents    int
	Items    []string
	Note     string
}

type (
	table = leat.TypedTable[string, order]
	topic = leat.TypedTopic[string, order]
)

func keyOf(i int) string { return fmt.Sprintf("order-%08d", i) }

// someKey returns the key of a random row.
func (e *env) someKey() string { return keyOf(rand.N(e.n - 100)) }

var (
	items = []string{"lamp", "desk", "chair", "shelf"}
	note  = strings.Repeat("lorem ipsum ", 18)
)

func orderOf(i int) order { return order{fmt.Sprint("customer-", i/100), i, items, note} }

func orders(n int) iter.Seq2[string, order] {
	return func(yield func(string, order) bool) {
		for i := 0; i < n && yield(keyOf(i), orderOf(i)); i++ {
		}
	}
}

// newTopic creates a topic, and waits until its partitions have leaders.
func (e *env) newTopic(cfg leat.TopicConfig) *topic {
	t, err := leat.OpenTopic(e.ctx, e.log, e.name(), leat.StringCodec(), leat.JSONCodec[order](), cfg)
	e.must(err)
	e.ok(t.Untyped().PartitionInfos(e.ctx))
	return t
}

func (e *env) newTable() *table {
	name := e.newTopic(leat.TopicConfig{Partitions: partitions, Table: true, CleanupPolicy: leat.Compact}).Untyped().Name()
	t, err := leat.OpenTable(e.ctx, e.log, name, leat.StringCodec(), leat.JSONCodec[order](), leat.TopicConfig{Partitions: partitions})
	e.must(err)
	return t
}

// produce encodes n orders, and writes them with a Producer. edit may be nil.
func (e *env) produce(to *topic, n int, edit func(*leat.Record)) string {
	p, err := e.log.NewProducer()
	e.must(err)
	for key, value := range orders(n) {
		r, err := to.Encode(key, value)
		e.must(err)
		if edit != nil {
			edit(&r)
		}
		p.Produce(e.ctx, r, nil)
	}
	e.must(p.Close())
	return to.Untyped().Name()
}

// rows returns the table of e.n orders that the workloads share.
func (e *env) rows() *table {
	if e.orders == nil {
		e.orders = e.newTable()
		e.produce(e.orders.Topic(), e.n, nil)
	}
	return e.orders
}

// records returns the name of the topic of e.n orders that the workloads share.
func (e *env) records() string {
	if e.events == "" {
		e.events = e.produce(e.newTopic(leat.TopicConfig{Partitions: partitions}), e.n, nil)
	}
	return e.events
}

// drain reads n elements.
func drain[T any](e *env, seq iter.Seq2[T, error], n int) {
	e.t.Helper()
	for _, err := range seq {
		e.must(err)
		if n--; n == 0 {
			return
		}
	}
	e.t.Fatalf("%d elements are missing", n)
}
