package aggregate

import (
	"context"
	"errors"
	"iter"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
)

func firstError[T any](all iter.Seq2[T, error]) error {
	for _, err := range all {
		return err
	}
	return nil
}

// reads returns a function that reads a table in every way, and returns the errors by name.
func (s *site) reads(table *leat.TypedTable[key, total]) func() map[string]error {
	index := leat.NewIndex(table, "count", leat.IntCodec[int64](), func(_ key, t total) []int64 { return []int64{t.Count} })
	return func() map[string]error {
		_, _, many := table.GetMany(s.ctx, all)
		_, page := index.All().Page(s.ctx, 1)
		return map[string]error{
			"Get":        s.getError(table),
			"AllowStale": s.getError(table.AllowStale()),
			"OpenTable":  s.getError(s.openByName()),
			"GetMany":    many,
			"Scan":       firstError(table.All().Scan(s.ctx)),
			"Changes":    firstError(table.All().Changes(s.ctx, leat.TablePosition{})),
			"index":      page,
			"index scan": firstError(index.All().Scan(s.ctx)),
			"GetTx": s.log.Update(s.ctx, func(tx *leat.Tx) error {
				_, _, err := table.GetTx(tx, all)
				return err
			}),
			"ScanTx":       s.log.View(s.ctx, func(tx *leat.Tx) error { return firstError(table.All().ScanTx(tx)) }),
			"index ScanTx": s.log.View(s.ctx, func(tx *leat.Tx) error { return firstError(index.All().ScanTx(tx)) }),
		}
	}
}

func (s *site) requireBehind(errs map[string]error, cause string) {
	s.Helper()
	for name, err := range errs {
		assert.ErrorIs(s, err, leat.ErrAggregateBehind, name)
		assert.ErrorContains(s, err, cause, name)
	}
}

func (s *site) requireCurrent(errs map[string]error) {
	s.Helper()
	for name, err := range errs {
		assert.NoError(s, err, name)
	}
}

func TestHalfBuiltAggregateIsNotRead(t *testing.T) {
	everywhere(t, func(s *site) {
		s.add(500)
		release := make(chan struct{})
		a := s.openWith(func(k key, t *total, r record) error {
			if r.Partition == 2 && r.Offset == 100 { // after the first commits
				<-release
			}
			return foldOf(1)(k, t, r)
		}, config{})
		time.Sleep(10 * time.Second)
		assert.NotEmpty(s, s.storedRows())
		read := s.reads(s.openByName())
		s.requireBehind(read(), "aggregate totals.v1 is being built")
		close(release)
		s.exact(a, 1)
		s.requireCurrent(read())
	})
}

func TestStoppedAggregateIsNotRead(t *testing.T) {
	everywhere(t, func(s *site) {
		s.add(20)
		a := s.openWith(func(k key, t *total, r record) error {
			if r.Key == "bad" {
				return errors.New("bug")
			}
			return foldOf(1)(k, t, r)
		}, config{})
		read := s.reads(s.sync(a))
		s.produce(eventOf("bad", event{}))
		require.Error(s, s.syncError(a))
		s.requireBehind(read(), ": bug")

		require.NoError(s, a.Close())
		a = s.exact(s.open(config{}), 1)
		s.requireCurrent(read())
		require.NoError(s, a.Close())
		s.requireCurrent(read()) // nothing is missing
		s.produce(eventOf("c", event{}))
		time.Sleep(time.Second)
		require.ErrorContains(s, s.getError(s.openByName()), "no process has it open")
		s.requireBehind(read(), "no process has it open")

		require.NoError(s, s.log.DeleteTopic(s.ctx, "events"))
		s.requireBehind(read(), `its source "events" has been deleted`)
	})
}

func TestChangesEndOnceTheAggregateHasStopped(t *testing.T) {
	standalone(t, func(s *site) {
		s.add(20)
		a := s.open(config{})
		table, ended := s.sync(a), make(chan error, 1)
		go func() {
			for _, err := range table.All().Changes(s.ctx, leat.TablePosition{}) {
				if err != nil {
					ended <- err
				}
			}
		}()
		time.Sleep(time.Second)
		for range 10 { // restarts do not end the loop
			require.NoError(s, a.Close())
			s.add(5)
			time.Sleep(10 * time.Second)
			a = s.open(config{})
			time.Sleep(17 * time.Second)
		}
		require.Empty(s, ended)
		require.NoError(s, a.Close())
		s.add(5)
		require.ErrorIs(s, <-ended, leat.ErrAggregateBehind)
	})
}

func TestStoppedAggregateCausesNoDeadLetter(t *testing.T) {
	standalone(t, func(s *site) {
		a := s.open(config{})
		table := s.sync(a)
		require.NoError(s, a.Close())
		s.add(1)
		ctx, cancel := context.WithCancel(s.ctx)
		var processing sync.WaitGroup
		defer processing.Wait()
		defer cancel()
		processing.Go(func() {
			_ = s.events.Process(ctx, "reader", func(tx *leat.Tx, _ record) error { // ends with ctx
				_, _, err := table.GetTx(tx, all)
				return err
			}, leat.WithDeadLetters(""))
		})
		time.Sleep(10 * time.Minute)
		s.open(config{})
		require.NoError(s, s.log.WaitProcessed(s.ctx, "reader", "events"))
		require.False(s, s.exists("dlq.reader"))
	})
}

func TestAggregateThatCatchesUpIsNotRead(t *testing.T) {
	everywhere(t, func(s *site) {
		var isSlow atomic.Bool
		fold := func(k key, t *total, r record) error {
			if isSlow.Load() && k == all {
				time.Sleep(10 * time.Millisecond)
			}
			return foldOf(1)(k, t, r)
		}
		s.add(5)
		a := s.openWith(fold, config{})
		table := s.sync(a)
		time.Sleep(time.Minute)
		s.add(5)
		require.NoError(s, s.getError(table), "the first record after a pause")

		s.sync(a)
		require.NoError(s, a.Close())
		s.add(1000)
		time.Sleep(time.Minute)
		isSlow.Store(true)
		a = s.openWith(fold, config{})
		for range 2 { // before and after its first commit
			require.ErrorContains(s, s.getError(table), "is catching up")
			time.Sleep(2 * time.Second)
		}
		isSlow.Store(false)
		s.exact(a, 1)
	})
}

func TestHungFoldIsNotRead(t *testing.T) {
	standalone(t, func(s *site) {
		release := make(chan struct{})
		defer close(release)
		table := s.sync(s.openWith(func(key, *total, record) error {
			<-release
			return nil
		}, config{}))
		s.add(1)
		time.Sleep(time.Minute)
		require.ErrorIs(s, s.getError(table), leat.ErrAggregateBehind)
	})
}

func TestOpenTransactionLeavesTheTotalsCurrent(t *testing.T) {
	standalone(t, func(s *site) {
		table := s.sync(s.open(config{}))
		end := s.beginTransaction(10)
		time.Sleep(30 * time.Second)
		require.NoError(s, s.getError(table))
		end(kgo.TryCommit)
	})
}

func TestDeletedVersionIsNotReadAsEmpty(t *testing.T) {
	everywhere(t, func(s *site) {
		s.add(5)
		s.sync(s.open(config{Version: 2}))
		require.ErrorContains(s, s.getError(s.openByName()), "has been deleted, or no process has opened it")
	})
}
