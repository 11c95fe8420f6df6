package seams

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/table/streamkey"
)

type streamEvent = leat.Event[string, string]

// streamFormat gives the keys under which the oracle expects events.
var streamFormat = streamkey.NewFormat("")

func openStreams(ctx context.Context, log *leat.Log, name string) (*leat.Streams[string, string], error) {
	return leat.OpenStreams(ctx, log, name, leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{Partitions: 2})
}

func (a *app) openStreams(name string) *leat.Streams[string, string] {
	streams, err := openStreams(a.ctx, a.log(), name)
	require.NoError(a.t, err)
	return streams
}

// streaming returns a feature with event streams, whose reader writes a derived topic.
func streaming(source, derived topic, read func(context.Context, copier) error) feature {
	source.config, source.hasStreams, source.isCreatedByLeat = table, true, true
	derived.config, derived.isDerived = table, true
	return feature{
		name:    source.name,
		topics:  []topic{source, derived},
		setUp:   func(a *app) { a.openStreams(source.name) },
		write:   func(a *app) { a.changeStreams(source.name) },
		declare: func(a *app, log *leat.Log) query { return readStreams(a, log, source.name) },
		read: func(ctx context.Context, m *machines, log *leat.Log) error {
			return read(ctx, copier{machines: m, log: log, source: source.name, target: derived.name})
		},
	}
}

// joining returns a feature whose reader joins the events of each stream in a row. That shows their order too.
func joining(name string, derived topic, read func(context.Context, copier) error) feature {
	return streaming(topic{name: name, joinedIn: derived.name}, derived, read)
}

// liveStreams returns the keys of a topic's streams, oldest first, and the events of each.
func (o *oracle) liveStreams(topic string) (keys []string, events map[string][]entry) {
	events = make(map[string][]entry)
	for _, e := range o.live(topic) {
		encoded, _, _ := streamFormat.Split([]byte(e.key))
		key := string(encoded)
		if !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
		events[key] = append(events[key], e)
	}
	return keys, events
}

// changeStreams continues the newest stream, begins two, and deletes the oldest.
func (a *app) changeStreams(name string) {
	if keys, _ := a.oracle.liveStreams(name); len(keys) > 0 {
		a.appendEvent(name, keys[len(keys)-1])
	}
	for range 2 {
		key := a.newValue() // so that an erasure must remove it too
		a.appendEvent(name, key)
		a.appendEvent(name, key)
	}
	a.deleteOldestStream(name)
}

func (a *app) appendEvent(name, key string) {
	_, events := a.oracle.liveStreams(name)
	value, joined := a.newValue(), ""
	version, err := a.openStreams(name).Append(a.ctx, key, int64(len(events[key])), value)
	require.NoError(a.t, err)
	a.oracle.put(name, string(streamFormat.Stream([]byte(key)).Key(version)), value)
	for _, e := range events[key] {
		joined += e.value
	}
	a.oracle.put(a.oracle.topics[name].joinedIn, key, joined+value)
}

func (a *app) deleteOldestStream(name string) {
	keys, events := a.oracle.liveStreams(name)
	if len(keys) < 2 {
		return
	}
	require.NoError(a.t, a.openStreams(name).Delete(a.ctx, keys[0]))
	for _, e := range events[keys[0]] {
		a.oracle.delete(name, e.key)
	}
	joinedIn := a.oracle.topics[name].joinedIn
	a.oracle.delete(joinedIn, keys[0])
	if joinedIn != "" && !a.oracle.topics[joinedIn].isCreatedByLeat { // an ordinary table keeps the key in a tombstone
		a.values = slices.DeleteFunc(a.values, func(value string) bool { return value == keys[0] })
	}
}

// readStreams returns a query that reads each stream that the oracle knows.
func readStreams(a *app, log *leat.Log, name string) query {
	streams, err := openStreams(a.ctx, log, name)
	require.NoError(a.t, err)
	return func(ctx context.Context) (reading, error) {
		r := reading{topic: name, how: "Read", isRows: true}
		keys, _ := a.oracle.liveStreams(name)
		for _, key := range keys {
			for e, err := range streams.Read(ctx, key, 0) {
				if err != nil {
					return r, err
				}
				r.records = append(r.records, record{e.Record.Key, e.Record.Value})
			}
		}
		return r, nil
	}
}

func joinWithAggregate(ctx context.Context, c copier) error {
	streams, err := openStreams(ctx, c.log, c.source)
	if err != nil {
		return err
	}
	text := leat.StringCodec()
	joined, err := leat.OpenAggregate(ctx, streams.Topic(), "joined", text, text, func(e streamEvent) []string { return []string{e.Key.Stream} },
		func(_ string, row *string, e streamEvent) error {
			if e.Tombstone {
				return leat.DeleteRow()
			}
			*row += e.Value
			return nil
		}, leat.AggregateConfig[string]{})
	if err != nil {
		return err
	}
	for err == nil {
		time.Sleep(time.Second)
		_, err = joined.Sync(ctx)
	}
	return errors.Join(err, joined.Close())
}

// openJoin returns the streams, and a function that adds an event to its stream's row.
func (c copier) openJoin(ctx context.Context) (*leat.Streams[string, string], func(*leat.Tx, streamEvent) error, error) {
	streams, err := openStreams(ctx, c.log, c.source)
	if err != nil {
		return nil, nil, err
	}
	rows, err := leat.OpenTable(ctx, c.log, c.target, leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
	return streams, func(tx *leat.Tx, e streamEvent) error {
		if e.Tombstone {
			return rows.DeleteTx(tx, e.Key.Stream)
		}
		row, _, err := rows.GetTx(tx, e.Key.Stream)
		return errors.Join(err, rows.PutTx(tx, e.Key.Stream, row+e.Value))
	}, err
}

func joinWithProcess(ctx context.Context, c copier) error {
	streams, join, err := c.openJoin(ctx)
	if err != nil {
		return err
	}
	return streams.Topic().Process(ctx, c.source, join)
}

func joinWithQueue(ctx context.Context, c copier) error {
	streams, join, err := c.openJoin(ctx)
	if err != nil {
		return err
	}
	if err := c.log.AlterQueue(ctx, c.source, func(q *leat.QueueConfig) { q.OrderByKey = true }); err != nil {
		return err
	}
	return streams.Topic().Work(ctx, c.source, func(ctx context.Context, job *leat.Job, e streamEvent) error {
		return c.log.Update(ctx, func(tx *leat.Tx) error { return errors.Join(join(tx, e), tx.Ack(job)) })
	})
}
