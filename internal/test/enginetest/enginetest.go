// Package enginetest runs a standalone engine in memory, for the tests of the packages between the catalog and
// the root package.
package enginetest

import (
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/calls"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/standalone"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// Log is an engine with its catalog. Its methods fail the test on an error.
type Log struct {
	Store   *store.Store
	Engine  engine.Engine
	Catalog *catalog.Catalog
	Admin   *catalog.Admin
	Calls   *calls.Gate
	Logger  *slog.Logger

	t testing.TB
}

// Open returns an empty Log that is closed when the test ends.
func Open(t testing.TB) *Log {
	t.Helper()
	l := &Log{t: t, Logger: slog.New(slog.DiscardHandler), Calls: calls.NewGate(func() error { return nil })}
	l.Catalog = catalog.New(topicconfig.Config{}, l.Logger)
	s, err := store.Open(db.Options{Dir: "/leat", FS: db.NewMemFS(), Clock: base.SystemClock{}, Logger: l.Logger})
	l.check(err)
	l.Store = s
	l.Engine, err = standalone.Open(host{catalog: l.Catalog}, local.Machine{Store: s, Clock: base.SystemClock{}, Logger: l.Logger})
	l.check(err)
	l.Admin = &catalog.Admin{Catalog: l.Catalog, Calls: l.Calls, Topics: l.Engine, Members: l.Engine}
	t.Cleanup(func() {
		l.Calls.Stop()
		l.Calls.Close()
		l.check(errors.Join(l.Engine.Close(), s.Close()))
	})
	return l
}

func (l *Log) check(err error) {
	l.t.Helper()
	if err != nil {
		l.t.Fatal(err)
	}
}

// CreateTopic creates a topic.
func (l *Log) CreateTopic(name string, partitions int) *catalog.Topic {
	l.t.Helper()
	t, err := l.Admin.Create(l.t.Context(), name, topicconfig.Config{Partitions: partitions}, false)
	l.check(err)
	return t
}

// AddPartitions grows a topic to total partitions.
func (l *Log) AddPartitions(topic string, total int) {
	l.t.Helper()
	l.check(l.Admin.AddPartitions(l.t.Context(), topic, total, false))
}

// DeleteTopic deletes a topic.
func (l *Log) DeleteTopic(name string) {
	l.t.Helper()
	l.check(l.Admin.Delete(l.t.Context(), l.Catalog.Topic(name)))
}

// Produce stores values in a partition, as one batch.
func (l *Log) Produce(topic string, partition int32, values ...string) {
	l.t.Helper()
	l.Append(topic, partition, batchtest.OfValues(l.t, recordbatch.FinishOptions{ProducerID: -1}, time.Now().UnixMilli(), values...))
}

// Append stores a batch in a partition.
func (l *Log) Append(topic string, partition int32, batch []byte) {
	l.t.Helper()
	p, err := l.Catalog.Find(base.TopicPartition{Topic: topic, Partition: partition})
	l.check(err)
	h, err := recordbatch.ParseHeader(batch)
	l.check(err)
	a := &engine.Append{To: p.At, Append: storetype.Append{Batch: batch, Header: h}}
	l.check(l.Engine.Append([]*engine.Append{a}, storetype.AppendHooks{}))
	l.check(a.Err)
}

// host implements the part of engine.Host that changes of topics need.
type host struct {
	engine.Host
	catalog *catalog.Catalog
}

func (h host) TopicChanged(t *engine.Topic, gone bool)     { h.catalog.Apply(t, gone) }
func (host) CallTopicHooks(string, int, bool)              {}
func (host) Rules(*engine.Topic) engine.Rules              { return engine.Rules{} }
func (host) ExistingCoordinator() *coordinator.Coordinator { return nil }

func (h host) EncodeSettings(s engine.Settings) (engine.Stored, error) {
	return h.catalog.ConfigOf("", s).Encode()
}

func (host) DecodeSettings(s engine.Stored) (engine.Settings, error) {
	c, err := topicconfig.Decode(s)
	return c.Settings(), err
}
