package privacy

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// The sizes put a value in an sstable, a blob file, and with apartBytes the value log.
var sizes = []int{50, 600, 5000}

const apartBytes = 4096

// data writes records of every kind next to each other, and deletes some.
type data struct {
	t             *testing.T
	deleted, kept markers
	rows          map[string][]byte // those of "rows" that stay
	doomed        [][]byte          // the keys of those that do not
}

func table(retention time.Duration) leat.TopicConfig {
	return leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact, DeleteRetention: retention}
}

func put(t *testing.T, l *leat.Log, topic string, key, value []byte) {
	t.Helper()
	rows, err := l.Table(t.Context(), topic)
	require.NoError(t, err)
	require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
		if value == nil {
			return tx.Delete(rows, key)
		}
		return tx.Put(rows, key, value)
	}))
}

func produce(t *testing.T, l *leat.Log, codec leat.Compression, records ...leat.Record) {
	t.Helper()
	p, err := l.NewProducer(leat.WithCompression(codec))
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), records...)
	require.NoError(t, errors.Join(err, p.Close()))
}

func erase(t *testing.T, l *leat.Log) leat.EraseResult {
	t.Helper()
	res, err := l.Erase(t.Context(), nil)
	require.NoError(t, err)
	return res
}

// writeData writes everything. between is called after each group of writes.
func writeData(t *testing.T, l *leat.Log, between func()) *data {
	d := &data{t: t, deleted: markers{}, kept: markers{}, rows: make(map[string][]byte)}
	expiring := table(leat.AtOnce)
	expiring.RowTTL = time.Minute
	for name, cfg := range map[string]leat.TopicConfig{"rows": table(leat.AtOnce), "sessions": expiring, "events": {}, "jobs": {}, "gone": {},
		"old": {Retention: time.Minute}, "latest": {CleanupPolicy: leat.Compact}} {
		fixture.CreateTopic(t, l, name, cfg)
	}
	for _, size := range sizes {
		name := func(what string) string { return fmt.Sprint(what, " of ", size) }
		key, other := d.deleted.new(name("row key"), 0), d.kept.new(name("live key"), 0)
		d.doomed, d.rows[string(other)] = append(d.doomed, key), d.kept.new(name("live row"), size)
		put(t, l, "rows", key, d.deleted.new(name("row"), size))
		put(t, l, "rows", other, d.deleted.new(name("overwritten row"), size))
		between()
		put(t, l, "rows", other, d.rows[string(other)])
		put(t, l, "sessions", d.deleted.new(name("expired key"), 0), d.deleted.new(name("expired row"), size))
		produce(t, l, leat.Zstd, leat.Record{Topic: "latest", Key: other, Value: d.deleted.new(name("superseded record"), size)},
			leat.Record{Topic: "latest", Key: other, Value: d.kept.new(name("latest record"), size)})
		produce(t, l, leat.Uncompressed, leat.Record{Topic: "gone", Value: d.deleted.new(name("deleted topic"), size)},
			leat.Record{Topic: "old", Value: d.deleted.new(name("expired record"), size)},
			leat.Record{Topic: "events", Value: d.deleted.new(name("trimmed record"), size)},
			leat.Record{Topic: "jobs", Value: d.deleted.new(name("delayed job"), size), Headers: []leat.Header{leat.NotBefore(time.Now().Add(24 * time.Hour))}})
		between()
	}
	produce(t, l, leat.Gzip, leat.Record{Topic: "events", Key: d.deleted.new("start of a batch", 500)},
		leat.Record{Topic: "events", Value: d.kept.new("rest of a batch", 500)})
	working, stop := context.WithTimeout(t.Context(), 2*time.Second) // the queue copies the delayed jobs
	defer stop()
	require.ErrorIs(t, errors.Join(l.Work(working, "mail", []string{"jobs"}, func(context.Context, *leat.Job) error { return nil }), working.Err()), context.DeadlineExceeded)
	return d
}

// delete deletes what has the markers in d.deleted, and is not overwritten yet.
func (d *data) delete(l *leat.Log) {
	t := d.t
	time.Sleep(time.Minute)
	for _, key := range d.doomed {
		put(t, l, "rows", key, nil)
	}
	require.NoError(t, l.DeleteTopic(t.Context(), "gone"))
	require.NoError(t, fixture.Partition(t, l, "events", 0).DeleteRecords(t.Context(), leat.Offset(len(sizes)+1)))
	require.NoError(t, fixture.Partition(t, l, "jobs", 0).DeleteRecords(t.Context(), leat.Offset(len(sizes))))
	require.NoError(t, fixture.OnlyError(fixture.Topic(t, l, "old").ApplyRetention(t.Context())))
}

// requireIntact reads what was not deleted.
func (d *data) requireIntact(l *leat.Log) {
	t := d.t
	t.Helper()
	rows, err := l.Table(t.Context(), "rows")
	require.NoError(t, err)
	got := make(map[string][]byte)
	for r, err := range rows.Scan(t.Context(), leat.KeyRange{}) {
		require.NoError(t, err)
		got[string(r.Key)] = r.Value
	}
	require.Equal(t, d.rows, got)
	require.Len(t, fixture.CommittedValues(t, l, "latest"), len(sizes))
	events := fixture.CommittedValues(t, l, "events")
	require.Len(t, events, 1)
	require.Contains(t, events[0], markerPrefix)
}

// load keeps writing, overwriting and scanning until stop is called.
func load(t *testing.T, l *leat.Log) (stop func()) {
	fixture.CreateTopic(t, l, "load", table(0))
	rows, err := l.Table(t.Context(), "load")
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var writer sync.WaitGroup
	writer.Go(func() {
		for i := 0; ctx.Err() == nil; time.Sleep(30 * time.Millisecond) {
			i++
			assert.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error {
				_, _, err := tx.Get(rows, []byte{0})
				time.Sleep(20 * time.Millisecond) // with a snapshot
				return errors.Join(err, tx.Put(rows, []byte{byte(i % 5)}, make([]byte, sizes[i%len(sizes)])))
			}))
		}
	})
	return sync.OnceFunc(func() { cancel(); writer.Wait() })
}
