package aggregate

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

func TestOnlyTheAggregateWrites(t *testing.T) {
	everywhere(t, func(s *site) {
		s.add(50)
		a := s.open(config{})
		table := s.sync(a)
		require.ErrorIs(s, table.Put(s.ctx, all, total{}), leat.ErrInvalidRecord)
		require.ErrorIs(s, table.Delete(s.ctx, all), leat.ErrInvalidRecord)
		require.ErrorContains(s, fixture.OnlyError(table.Topic().Produce(s.ctx, all, total{})), "belongs to an aggregate")

		plain, transactional := s.kafkaClient(), s.kafkaClient(kgo.TransactionalID("t"))
		require.NoError(s, transactional.BeginTransaction())
		for _, name := range []string{"totals.v1", "totals.positions"} {
			k, err := leat.TupleCodec[key]().Encode(all)
			require.NoError(s, err)
			assert.ErrorIs(s, s.log.Update(s.ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: name, Key: k}) }), leat.ErrInvalidRecord)
			assert.ErrorIs(s, plain.ProduceSync(s.ctx, &kgo.Record{Topic: name, Key: k}).FirstErr(), kerr.PolicyViolation)
			assert.Error(s, transactional.ProduceSync(s.ctx, &kgo.Record{Topic: name, Key: k}).FirstErr())
			assert.ErrorContains(s, fixture.Partition(s, s.log, name, 0).DeleteRecords(s.ctx, 1), "belongs to an aggregate")
			assert.ErrorIs(s, s.log.AlterTopic(s.ctx, name, func(c *leat.TopicConfig) { c.RowTTL = time.Second }), leat.ErrInvalidConfig)
			assert.ErrorIs(s, s.log.AlterTopic(s.ctx, name, func(c *leat.TopicConfig) { c.Table, c.RowTTL = false, 0 }), leat.ErrInvalidConfig)
			assert.NoError(s, s.log.AlterTopic(s.ctx, name, func(c *leat.TopicConfig) { c.DeleteRetention = time.Hour }))
			var offsets kadm.Offsets
			offsets.AddOffset(name, 0, 1, -1)
			deleted, err := kadm.NewClient(plain).DeleteRecords(s.ctx, offsets)
			require.NoError(s, err)
			assert.Error(s, deleted.Error())
		}
		require.ErrorIs(s, table.Put(s.ctx, all, total{}), leat.ErrInvalidRecord)
		s.add(5)
		s.exact(a, 1)
	})
}

// The dialed Log has a view of the table from before the mark.
func TestServerRejectsWritesOfAnOutdatedLog(t *testing.T) {
	standalone(t, func(s *site) {
		dialed := leattest.Dial(s.T, s.log, quiet)
		table, err := leat.OpenTable(s.ctx, dialed, "totals.v1", leat.TupleCodec[key](), leat.JSONCodec[total](), leat.TopicConfig{})
		require.NoError(s, err)
		p, err := dialed.NewProducer(leat.WithLinger(time.Minute))
		require.NoError(s, err)
		r, err := table.Topic().Encode(all, total{})
		require.NoError(s, err)
		p.Produce(s.ctx, r, nil)
		var a *aggregate
		require.ErrorIs(s, dialed.Update(s.ctx, func(tx *leat.Tx) error {
			require.NoError(s, table.PutTx(tx, all, total{}))
			a = s.open(config{})
			return nil
		}), leat.ErrInvalidRecord)
		require.ErrorIs(s, p.Flush(s.ctx), leat.ErrInvalidRecord)
		require.Empty(s, s.contents(s.sync(a)))
	})
}

func TestDialedAggregateNeedsItsPermissions(t *testing.T) {
	needed := []string{"read topic events", "create topic totals.", "read topic totals.", "write topic totals.", "read group totals."}
	for _, missing := range append(needed, "") {
		standalone(t, func(s *site) {
			allow := func(_ context.Context, _ leat.KafkaIdentity, actions []leat.KafkaAction) (results []bool) {
				for _, a := range actions {
					action := a.Operation + " " + a.Type + " " + a.Name
					results = append(results, a.Operation == "describe" && a.Type != "cluster" ||
						slices.ContainsFunc(needed, func(prefix string) bool { return prefix != missing && strings.HasPrefix(action, prefix) }))
				}
				return results
			}
			addr, dialer := leattest.ServeKafkaInMemory(s, s.log, leat.WithKafkaDial(), leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Allow: allow, Mechanisms: []string{"PLAIN"},
				Login: func(context.Context, leat.KafkaLogin) (nobody leat.KafkaIdentity, _ error) {
					return nobody, leat.ErrDenied
				}}))
			l, err := leat.Dial(s.ctx, leat.DialConfig{Addrs: []string{addr}, Dialer: dialer})
			require.NoError(s, err)
			defer l.Close()
			s.add(5)
			err = newSite(s.T, l).failure(foldOf(1), config{})
			if missing == "" {
				require.NoError(s, err)
			} else {
				require.ErrorIs(s, err, leat.ErrDenied, missing)
			}
		})
	}
}

func TestReaderNeedsNoACLForTheSource(t *testing.T) {
	standalone(t, func(s *site) {
		s.add(5)
		s.sync(s.open(config{}))
		allow := func(_ context.Context, _ leat.KafkaIdentity, actions []leat.KafkaAction) (results []bool) {
			for _, a := range actions {
				results = append(results, strings.HasPrefix(a.Name, "totals."))
			}
			return results
		}
		addr, dialer := leattest.ServeKafkaInMemory(s, s.log, leat.WithKafkaDial(), leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Allow: allow, Mechanisms: []string{"PLAIN"},
			Login: func(context.Context, leat.KafkaLogin) (nobody leat.KafkaIdentity, _ error) {
				return nobody, leat.ErrDenied
			}}))
		l, err := leat.Dial(s.ctx, leat.DialConfig{Addrs: []string{addr}, Dialer: dialer})
		require.NoError(s, err)
		defer l.Close()
		time.Sleep(time.Minute)
		reader := site{T: s.T, ctx: s.ctx, log: l}
		require.Equal(s, int64(5), s.contents(reader.openByName())[all].Count)

		infos, err := l.Aggregates(s.ctx)
		require.ErrorIs(s, err, leat.ErrDenied)
		require.Empty(s, infos[0].Failure, "the source is hidden, not deleted")
		require.EqualValues(s, -1, infos[0].Lag)
	})
}
