// Package streams tests event streams through the public API.
package streams

import (
	"context"
	"iter"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestMain(m *testing.M) { testenv.Main(m) }

var (
	discard = slog.New(slog.DiscardHandler)
	quiet   = leattest.WithConfig(func(c *leat.Config) { c.Logger = discard })
)

type (
	streams = leat.Streams[string, string]
	event   = leat.Event[string, string]
)

const topicName = "events"

func open(ctx context.Context, l *leat.Log, cfg leat.TopicConfig) (*streams, error) {
	return leat.OpenStreams(ctx, l, topicName, leat.StringCodec(), leat.StringCodec(), cfg)
}

// element is an event, or a deletion if its value is "".
type element struct {
	version int64
	value   string
}

func elementOf(e event) element { return element{e.Key.Version, e.Value} }

// collect returns the elements before the first error.
func collect(events iter.Seq2[event, error]) (all []element, _ error) {
	for e, err := range events {
		if err != nil {
			return all, err
		}
		all = append(all, elementOf(e))
	}
	return all, nil
}

// keyOf returns the stored key of an event.
func keyOf(stream string, version int64) []byte {
	return streamkey.NewFormat("").Stream([]byte(stream)).Key(version)
}

// site is a Log with the streams of topicName.
type site struct {
	*testing.T
	ctx     context.Context
	log     *leat.Log
	streams *streams
	kafka   func() []kgo.Opt
}

func newSite(t *testing.T, l *leat.Log, cfg leat.TopicConfig) *site {
	s, err := open(t.Context(), l, cfg)
	require.NoError(t, err)
	return &site{T: t, ctx: t.Context(), log: l, streams: s, kafka: inMemory(t, l)}
}

func inMemory(t *testing.T, l *leat.Log) func() []kgo.Opt {
	return func() []kgo.Opt {
		addr, dial := leattest.ServeKafkaInMemory(t, l)
		return []kgo.Opt{kgo.SeedBrokers(addr), kgo.Dialer(dial)}
	}
}

func standalone(t *testing.T, cfg leat.TopicConfig, test func(*site)) {
	synctest.Test(t, func(t *testing.T) { test(newSite(t, leattest.New(t, quiet), cfg)) })
}

// everywhere runs a test standalone, dialed, and on a node of a cluster. With one partition, that node has no replica.
func everywhere(t *testing.T, cfg leat.TopicConfig, test func(*site)) {
	t.Run("standalone", func(t *testing.T) { standalone(t, cfg, test) })
	t.Run("dialed", func(t *testing.T) {
		standalone(t, cfg, func(server *site) {
			s := newSite(server.T, leattest.Dial(server.T, server.log, quiet), cfg)
			s.kafka = server.kafka
			test(s)
		})
	})
	t.Run("cluster", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := replicationtest.NewCluster(t, 3, quiet)
			c.SlowAll(replicationtest.Link{Latency: time.Millisecond})
			cfg.ReplicationFactor = 1
			newSite(t, c.Node(1), cfg)
			s := newSite(t, c.Node(1+c.Leader(topicName, 0)%3), cfg)
			s.kafka = func() []kgo.Opt { return []kgo.Opt{kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial)} }
			test(s)
		})
	})
}

func (s *site) append(key string, expected int64, events ...string) {
	s.Helper()
	_, err := s.streams.Append(s.ctx, key, expected, events...)
	require.NoError(s, err)
}

// appendMany appends n equal events to a new stream.
func (s *site) appendMany(key string, n int, value string) {
	s.Helper()
	const perCall = 5000
	for version := 0; version < n; version += perCall {
		s.append(key, int64(version), slices.Repeat([]string{value}, min(perCall, n-version))...)
	}
}

func (s *site) delete(key string) {
	s.Helper()
	require.NoError(s, s.streams.Delete(s.ctx, key))
}

// read returns what Read and ReadTx yield, which must be the same.
func (s *site) read(key string, after int64) ([]element, error) {
	s.Helper()
	got, err := collect(s.streams.Read(s.ctx, key, after))
	var inView []element
	viewErr := s.log.View(s.ctx, func(tx *leat.Tx) (err error) {
		inView, err = collect(s.streams.ReadTx(tx, key, after))
		return err
	})
	require.Equal(s, err, viewErr)
	require.Equal(s, got, inView)
	return got, err
}

func (s *site) requireStream(key string, after int64, want ...element) {
	s.Helper()
	got, err := s.read(key, after)
	require.NoError(s, err)
	require.Equal(s, want, got)
}

// versionError returns the error for a stream at the version actual.
func versionError(expected, actual int64) error {
	return &leat.VersionError{Topic: topicName, Expected: expected, Actual: actual}
}

func (s *site) newKafkaClient(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(s.kafka(), options...)...)
	require.NoError(s, err)
	s.Cleanup(client.Close)
	return client
}

// follow sends the elements of a stream until the test ends.
func (s *site) follow(key string, after int64) <-chan element {
	elements, done := make(chan element, 100), make(chan struct{})
	s.Cleanup(func() { <-done })
	go func() {
		defer close(done)
		defer close(elements)
		for e, err := range s.streams.Follow(s.ctx, key, after) {
			if err == nil {
				elements <- elementOf(e)
			}
		}
	}()
	return elements
}

// receive returns the elements that arrive within a second.
func receive(elements <-chan element) (got []element) {
	for timeout := time.After(time.Second); ; {
		select {
		case e := <-elements:
			got = append(got, e)
		case <-timeout:
			return got
		}
	}
}

// concatenate opens an aggregate with each stream's events since its deletion.
func concatenate(ctx context.Context, s *streams, version int) (*leat.Aggregate[string, string], error) {
	rows := func(e event) []string { return []string{e.Key.Stream} }
	fold := func(_ string, row *string, e event) error {
		if e.Tombstone {
			return leat.DeleteRow()
		}
		*row += e.Value + ";"
		return nil
	}
	return leat.OpenAggregate(ctx, s.Topic(), "joined", leat.StringCodec(), leat.StringCodec(), rows, fold, leat.AggregateConfig[string]{Version: version})
}

func requireRows(t *testing.T, want map[string]string, a *leat.Aggregate[string, string]) {
	t.Helper()
	table, err := a.Sync(t.Context())
	require.NoError(t, err)
	got := make(map[string]string)
	for row, err := range table.All().Scan(t.Context()) {
		require.NoError(t, err)
		got[row.Key] = row.Value
	}
	require.Equal(t, want, got)
}

// storedEvents returns the number of rows that are no markers.
func storedEvents(t *testing.T, l *leat.Log) (n int) {
	t.Helper()
	table, err := l.Table(t.Context(), topicName)
	require.NoError(t, err)
	for row, err := range table.Scan(t.Context(), leat.KeyRange{}) {
		require.NoError(t, err)
		if !streamkey.IsMarker(row.Key) {
			n++
		}
	}
	return n
}
