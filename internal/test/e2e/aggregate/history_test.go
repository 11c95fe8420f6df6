package aggregate

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/topic/topicconfig"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestDeletedTableIsRebuilt(t *testing.T) {
	everywhere(t, func(s *site) {
		s.add(50)
		a := s.exact(s.open(config{}), 1)
		require.NoError(s, s.log.DeleteTopic(s.ctx, "totals.v1"))
		s.exact(a, 1)

		require.NoError(s, a.Close())
		require.NoError(s, s.log.DeleteTopic(s.ctx, "totals.v1"))
		reader, err := leat.OpenTable(s.ctx, s.log, "totals.v1", leat.TupleCodec[key](), leat.JSONCodec[total](), leat.TopicConfig{})
		require.NoError(s, err)
		s.exact(s.open(config{}), 1)
		require.Equal(s, int64(50), s.contents(reader)[all].Count)
		require.ErrorIs(s, reader.Put(s.ctx, all, total{}), leat.ErrInvalidRecord)
		require.Empty(s, s.log.Alerts())
	})
}

// Release 0.7.0 allowed the deletion.
func TestRowsWithoutPositionAreRefused(t *testing.T) {
	var below engine.Engine
	standalone(t, func(s *site) {
		s.add(50)
		a := s.open(config{})
		table := s.sync(a)
		require.NoError(s, below.DeleteTopic(s.ctx, engine.TopicID(fixture.Topic(s, s.log, "totals.positions").ID())))
		s.add(1)
		require.ErrorContains(s, s.syncError(a), "has rows but no position")
		require.ErrorIs(s, s.getError(table), leat.ErrAggregateBehind)
		require.NoError(s, a.Close())
		require.NoError(s, s.log.DeleteAggregate(s.ctx, "totals"))
		s.exact(s.open(config{}), 1)
	}, leattest.WithConfig(func(c *leat.Config) {
		seam.Of(c).WrapEngine = func(e engine.Engine) engine.Engine {
			below = e
			return e
		}
	}))
}

func TestTablesOfTheProgramAreLeftAlone(t *testing.T) {
	for _, name := range []string{"totals.v1", "totals.positions"} {
		standalone(t, func(s *site) {
			own, err := leat.OpenTable(s.ctx, s.log, name, leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
			require.NoError(s, err)
			require.NoError(s, own.Put(s.ctx, "1", "{}"))
			require.ErrorIs(s, s.failure(foldOf(1), config{}), leat.ErrInvalidConfig)
			require.NoError(s, own.Put(s.ctx, "2", "{}"))
		})
	}
}

func TestRecreatedSourceIsRefused(t *testing.T) {
	standalone(t, func(s *site) {
		s.add(50)
		a := s.exact(s.open(config{}), 1)
		require.NoError(s, s.log.DeleteTopic(s.ctx, "events"))
		s = newSite(s.T, s.log)
		s.add(80)
		require.ErrorIs(s, s.syncError(a), leat.ErrTopicDeleted)
		require.ErrorContains(s, s.failure(foldOf(1), config{}), "created again")
		s.exact(s.open(config{Version: 2}), 2)
	})
}

func TestDeletedRecordsMustHaveBeenCounted(t *testing.T) {
	everywhere(t, func(s *site) {
		s.add(50)
		require.NoError(s, s.exact(s.open(config{}), 1).Close())
		s.trim()
		a := s.open(config{})
		s.add(10)
		require.Equal(s, int64(60), s.count(a))

		require.ErrorIs(s, s.failure(foldOf(2), config{Version: 2}), leat.ErrMissingHistory)
		s.exact(s.open(config{Version: 2, AllowMissingHistory: true}), 2)
		infos, err := s.log.Aggregates(s.ctx)
		require.NoError(s, err)
		require.GreaterOrEqual(s, infos[1].Skipped, int64(50))

		require.NoError(s, a.Close())
		s.add(50)
		s.trim()
		require.ErrorIs(s, s.failure(foldOf(1), config{}), leat.ErrMissingHistory)
	})
}

func TestCompactedSourceIsRefused(t *testing.T) {
	standalone(t, func(s *site) {
		setPolicy := func(p leat.CleanupPolicy) {
			require.NoError(s, s.log.AlterTopic(s.ctx, "events", func(c *leat.TopicConfig) { c.CleanupPolicy = p }))
		}
		setPolicy(leat.Compact)
		s.add(200)
		require.ErrorContains(s, s.failure(foldOf(1), config{}), "compacted")

		require.NoError(s, fixture.OnlyError(s.events.Untyped().Compact(s.ctx)))
		setPolicy(leat.Delete)
		require.ErrorIs(s, s.failure(foldOf(1), config{}), leat.ErrMissingHistory)
		s.exact(s.open(config{AllowMissingHistory: true}), 1)
	})
}

func TestChangedFunctionsNeedANewVersion(t *testing.T) {
	standalone(t, func(s *site) {
		s.add(50)
		require.NoError(s, s.exact(s.open(config{}), 1).Close())
		require.ErrorContains(s, s.failure(foldOf(2), config{}), "raise Version")

		type wider struct{ Count, Units, Largest int64 }
		_, err := leat.OpenAggregate(s.ctx, s.events, "totals", leat.TupleCodec[key](), leat.JSONCodec[wider](), rowsOf,
			func(_ key, w *wider, r record) error {
				*w = wider{w.Count + 1, w.Units + r.Value.Units, max(w.Largest, r.Value.Units)}
				return nil
			}, config{})
		require.ErrorContains(s, err, "raise Version")

		require.ErrorContains(s, s.failure(foldOf(1), expiring(100*time.Hour)), "raise Version")
		assign := func(k key, t *total, r record) error {
			*t = total{}
			return foldOf(1)(k, t, r)
		}
		require.ErrorContains(s, s.failure(assign, config{}), "raise Version")

		allowed := s.openWith(foldOf(2), config{AllowChangedFunctions: true})
		before := s.contents(s.sync(allowed))[all]
		require.NoError(s, allowed.Close())
		s.produce(eventOf("c", event{Units: 5}))
		a := s.openWith(foldOf(2), config{})
		require.Equal(s, before.Units+10, s.contents(s.sync(a))[all].Units)
		require.NoError(s, a.Close())

		s.trim() // no record is left to compare
		type renamed struct{ Count, Total int64 }
		_, err = leat.OpenAggregate(s.ctx, s.events, "totals", leat.TupleCodec[key](), leat.JSONCodec[renamed](), rowsOf,
			func(key, *renamed, record) error { return nil }, config{})
		require.ErrorContains(s, err, "the row type has changed")
	})
}

func TestRowMustSurviveJSON(t *testing.T) {
	standalone(t, func(s *site) {
		type users struct {
			Count int
			seen  map[string]bool
		}
		_, err := leat.OpenAggregate(s.ctx, s.events, "users", leat.TupleCodec[key](), leat.JSONCodec[users](), rowsOf,
			func(_ key, u *users, r record) error {
				u.Count = len(u.seen)
				return nil
			}, config{})
		require.ErrorContains(s, err, "unexported field")
		type times struct {
			event
			Last *time.Time
		}
		_, err = leat.OpenAggregate(s.ctx, s.events, "times", leat.TupleCodec[key](), leat.JSONCodec[times](), rowsOf,
			func(key, *times, record) error { return nil }, config{})
		require.NoError(s, err)
	})
}

func TestRowKeepsMembersThatItsTypeLacks(t *testing.T) {
	standalone(t, func(s *site) {
		s.add(50)
		old := s.open(config{})
		s.exact(old, 1)
		require.NoError(s, old.Close())
		type renamed struct{ Records int64 }
		a, err := leat.OpenAggregate(s.ctx, s.events, "totals", leat.TupleCodec[key](), leat.JSONCodec[renamed](), rowsOf,
			func(key, *renamed, record) error { return nil }, config{AllowChangedFunctions: true})
		require.NoError(s, err)
		s.add(50)
		_, err = a.Sync(s.ctx)
		require.ErrorContains(s, err, `has the member "Count"`)
	})
}

// A fold that needs earlier records gives no sample, and so is not mistaken for a changed one.
func TestFoldMayRejectARecordWithoutItsPredecessors(t *testing.T) {
	standalone(t, func(s *site) {
		s.add(50)
		fold := func(k key, t *total, r record) error {
			if k.Grain == "order" && t.Count != int64(r.Offset) {
				panic("out of order")
			}
			return foldOf(1)(k, t, r)
		}
		require.NoError(s, s.failure(fold, config{}))
		s.exact(s.openWith(fold, config{}), 1)
	})
}

// unmarked stands for a restore over the Kafka protocol, which loses the mark of an aggregate's tables.
type unmarked struct{ engine.Engine }

func (e unmarked) CreateTopic(ctx context.Context, t engine.NewTopic, validateOnly bool) error {
	delete(t.Settings.Properties, topicconfig.AggregateProperty)
	return e.Engine.CreateTopic(ctx, t, validateOnly)
}

func (e unmarked) AlterTopic(context.Context, engine.TopicID, func(engine.Settings) (engine.Settings, error)) error {
	return nil
}

func TestPartialRestoreIsRefused(t *testing.T) {
	for name, tear := range map[string]func(early, p *aggregatestate.Position){
		"position is behind": func(early, p *aggregatestate.Position) { *p = *early },
		"rows are behind":    func(_, p *aggregatestate.Position) { p.Wrote.From += 1000 },
		"source is shorter":  func(_, p *aggregatestate.Position) { p.Partitions[1].Next++ },
		"source is another":  func(_, p *aggregatestate.Position) { p.Partitions[1].Sum++ },
	} {
		t.Run(name, func(t *testing.T) {
			standalone(t, func(s *site) {
				positions, err := leat.OpenTable(s.ctx, s.log, "totals.positions", leat.StringCodec(), leat.JSONCodec[aggregatestate.Position](), leat.TopicConfig{})
				require.NoError(s, err)
				var history [2]aggregatestate.Position
				for i := range history {
					s.add(50)
					require.NoError(s, s.exact(s.open(config{}), 1).Close())
					history[i], _, err = positions.Get(s.ctx, "1")
					require.NoError(s, err)
				}
				tear(&history[0], &history[1])
				require.NoError(s, positions.Put(s.ctx, "1", history[1]))
				require.ErrorContains(s, s.failure(foldOf(1), config{}), "partial restore")
				require.NoError(s, s.log.DeleteTopic(s.ctx, "totals.v1"))
				s.exact(s.open(config{}), 1)
			}, leattest.WithConfig(func(c *leat.Config) {
				seam.Of(c).WrapEngine = func(e engine.Engine) engine.Engine { return unmarked{e} }
			}))
		})
	}
}

func TestBackupOfARunningAggregateOpens(t *testing.T) {
	testenv.NeedsCluster(t)
	backUp := func(t *testing.T, l *leat.Log) {
		s, dir := newSite(t, l), filepath.Join(t.TempDir(), "backup")
		a := s.open(config{Interval: time.Millisecond})
		s.add(50)
		s.exact(a, 1)
		done := make(chan error)
		go func() { done <- l.Checkpoint(s.ctx, dir) }()
		for range 20 {
			s.add(5)
		}
		require.NoError(t, <-done)

		s = newSite(t, leattest.New(t, quiet, leattest.WithDir(dir)))
		reader, err := leat.OpenTable(s.ctx, s.log, "totals.v1", leat.TupleCodec[key](), leat.JSONCodec[total](), leat.TopicConfig{})
		require.NoError(t, err)
		s.add(30)
		s.exact(s.open(config{}), 1)
		s.exact(s.open(config{Version: 2}), 2)
		require.ErrorIs(t, reader.Put(s.ctx, all, total{}), leat.ErrInvalidRecord)
	}
	t.Run("standalone", func(t *testing.T) { backUp(t, leattest.New(t, quiet, leattest.WithDir(t.TempDir()))) })
	t.Run("cluster", func(t *testing.T) { backUp(t, replicationtest.NewCluster(t, 3, quiet).Node(1)) })
}

func TestUnusedVersionIsDeletedIfItCanBeRebuilt(t *testing.T) {
	for _, trimmed := range []bool{false, true} {
		t.Run(fmt.Sprint("trimmed=", trimmed), func(t *testing.T) {
			standalone(t, func(s *site) {
				s.add(50)
				one, two := s.exact(s.open(config{}), 1), s.exact(s.open(config{Version: 2}), 2)
				time.Sleep(2 * time.Hour)
				require.NoError(s, s.exact(one, 1).Close())
				for range 3 { // a short job uses it
					time.Sleep(41 * time.Minute)
					require.True(s, s.exists("totals.v1"))
					require.NoError(s, s.open(config{}).Close())
				}
				if trimmed {
					s.trim()
				}
				time.Sleep(70 * time.Minute)
				require.Equal(s, trimmed, s.exists("totals.v1"))
				if trimmed {
					require.Len(s, s.log.Alerts(), 1)
					require.Contains(s, s.log.Alerts()[0], "aggregate totals.v1 has not run for an hour")
					require.NoError(s, s.log.DeleteAggregate(s.ctx, "totals", 1))
					time.Sleep(6 * time.Minute)
				} else {
					s.exact(s.open(config{}), 1) // a late rollback
				}
				require.Empty(s, s.log.Alerts())
				require.Equal(s, int64(50), s.count(two))
			})
		})
	}
}
