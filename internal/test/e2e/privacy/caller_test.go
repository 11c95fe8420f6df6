package privacy

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// place is a place from which a program can call Erase. Its topic is a table with one row.
type place struct {
	t     *testing.T
	log   *leat.Log
	topic string
	rows  *leat.Table
	ctx   context.Context // ends after the call of erase
	erase func()
}

func (p place) read(tx *leat.Tx) error {
	_, _, err := tx.Get(p.rows, []byte("k"))
	p.erase()
	return err
}

// changes calls Erase for the first element of a kind.
func (p place) changes(kind leat.ChangeKind) error {
	for c, err := range p.rows.Changes(p.ctx, leat.KeyRange{}, leat.TablePosition{}) {
		if err != nil {
			return err
		}
		if c.Kind == kind {
			p.erase()
			break
		}
	}
	return nil
}

// work calls Erase from the retry of a job, of which the queue has a copy. prepare runs before it.
func (p place) work(cfg leat.TopicConfig, prepare func(jobs *leat.Topic) error) error {
	jobs := fixture.CreateTopic(p.t, p.log, p.topic+"-jobs", cfg)
	fixture.Produce(p.t, p.log, jobs.Name(), 0, "erase")
	var prepared error
	err := p.log.Work(p.ctx, p.topic, []string{jobs.Name()}, func(_ context.Context, j *leat.Job) error {
		if j.Attempt == 1 {
			return leat.RetryAfter(2*time.Second, errors.New("later"))
		}
		prepared = prepare(jobs)
		p.erase()
		return nil
	})
	if prepared != nil {
		return prepared
	}
	return err
}

func TestEraseFailsAtOnceWhereItWouldWaitForItsCaller(t *testing.T) {
	cases := []struct {
		name string
		want error
		call func(p place) error
	}{
		{"update", leat.ErrInCallback, func(p place) error { return p.log.Update(p.t.Context(), p.read) }},
		{"view", leat.ErrInCallback, func(p place) error { return p.log.View(p.t.Context(), p.read) }},
		{"process", leat.ErrInCallback, func(p place) error {
			return p.log.Process(p.ctx, p.topic, []string{p.topic}, func(tx *leat.Tx, _ leat.Record) error { return p.read(tx) })
		}},
		{"scan", leat.ErrInCallback, func(p place) error {
			for _, err := range p.rows.Scan(p.ctx, leat.KeyRange{}) {
				p.erase()
				return err
			}
			return nil
		}},
		{"initial-rows", leat.ErrInCallback, func(p place) error { return p.changes(leat.ChangePut) }},
		{"update-in-job", leat.ErrInCallback, func(p place) error {
			inUpdate := p
			inUpdate.erase = func() { require.NoError(p.t, p.log.Update(p.t.Context(), p.read)) }
			return inUpdate.work(leat.TopicConfig{}, func(*leat.Topic) error { return nil })
		}},
		{"deleted-job", leat.ErrInCallback, func(p place) error {
			return p.work(leat.TopicConfig{}, func(jobs *leat.Topic) error {
				return fixture.Partition(p.t, p.log, jobs.Name(), 0).DeleteRecords(p.ctx, 1)
			})
		}},

		// No erasure waits for these callers.
		{"job", nil, func(p place) error { return p.work(leat.TopicConfig{}, func(*leat.Topic) error { return nil }) }},
		{"job-past-retention", nil, func(p place) error {
			return p.work(leat.TopicConfig{Retention: time.Second}, func(jobs *leat.Topic) error { return fixture.OnlyError(jobs.ApplyRetention(p.ctx)) })
		}},
		{"later-changes", nil, func(p place) error { return p.changes(leat.ChangeReady) }},
		{"produce-callback", nil, func(p place) error {
			producer, err := p.log.NewProducer()
			if err != nil {
				return err
			}
			producer.Produce(p.ctx, leat.Record{Topic: p.topic, Key: []byte("k")}, func(leat.RecordMetadata, error) { p.erase() })
			return producer.Close()
		}},
		{"rebalance-callback", nil, func(p place) error {
			g := fixture.JoinGroup(p.t, p.log, p.topic, []string{p.topic}, leat.OnAssigned(func(context.Context, []leat.TopicPartition) { p.erase() }))
			defer g.Close()
			return fixture.OnlyError(g.Poll(p.ctx, 1))
		}},
		{"alter-topic", nil, func(p place) error {
			return p.log.AlterTopic(p.t.Context(), p.topic, func(*leat.TopicConfig) { p.erase() })
		}},
	}
	eachDeployment(t, func(t *testing.T, d deployment) {
		for _, c := range cases {
			fixture.CreateTopic(t, d.Log, c.name, table(0))
			put(t, d.Log, c.name, []byte("k"), []byte("v"))
			rows, err := d.Table(t.Context(), c.name)
			require.NoError(t, err)
			ctx, stop := context.WithCancel(t.Context())
			got := errors.New("Erase was not called")
			err = c.call(place{t, d.Log, c.name, rows, ctx, func() {
				defer stop()
				soon, cancel := context.WithTimeout(t.Context(), 50*time.Second) // before any wait of the erasure fails
				defer cancel()
				_, got = d.Erase(soon, nil)
			}})
			stop()
			require.True(t, err == nil || errors.Is(err, context.Canceled), "%s: %v", c.name, err)
			require.ErrorIs(t, got, c.want, c.name)
			require.NoError(t, d.DeleteTopic(t.Context(), c.name))
		}
	})
}

// The erasure would wait for the compaction that has called the hook.
func TestEraseFailsAtOnceInAHook(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l *leat.Log
		var got []error
		erase := func() { got = append(got, fixture.OnlyError(fixture.Server(l).Erase(t.Context(), nil))) }
		l = fixture.Open(t, leat.Config{Hooks: leat.Hooks{
			Compacted:      func(leat.TopicPartition, int64, int64) { erase() },
			RecordsRemoved: func(leat.TopicPartition, leat.Offset, leat.Offset) { erase() },
		}})
		topic := fixture.CreateTopic(t, l, "rows", table(0))
		put(t, l, "rows", []byte("k"), []byte("1"))
		put(t, l, "rows", []byte("k"), []byte("2"))
		require.NoError(t, fixture.OnlyError(topic.Compact(t.Context())))
		require.NoError(t, fixture.Partition(t, l, "rows", 0).DeleteRecords(t.Context(), 2))
		require.Equal(t, []error{leat.ErrInCallback, leat.ErrInCallback}, got)
	})
}
