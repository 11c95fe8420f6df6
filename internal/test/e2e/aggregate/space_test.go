package aggregate

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
)

func TestAggregateStartsOnAFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		disk.SetCapacity(256 << 20)
		start := func() *site {
			cfg := leat.Config{Dir: "/data", Logger: slog.New(slog.DiscardHandler)}
			seam.Of(&cfg).FS = disk.FS()
			l, err := leat.Open(t.Context(), cfg)
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, l.Close()) })
			return newSite(t, l)
		}
		s := start()
		s.add(50)
		require.NoError(t, s.exact(s.open(config{}), 1).Close())
		s.add(50)
		s.exact(s.open(config{Version: 2}), 2)
		require.NoError(t, s.log.Close())

		disk.Occupy()
		s = start()
		s.exact(s.open(config{Version: 2}), 2) // it has nothing to write
		behind := []*aggregate{s.open(config{}), s.open(config{}), s.open(config{Version: 3})}
		for _, a := range behind {
			require.ErrorIs(t, s.syncError(a), leat.ErrDiskFull)
		}
		require.ErrorContains(t, s.getError(s.openByName()), "disk full")
		infos, err := s.log.Aggregates(s.ctx)
		require.NoError(t, err)
		require.Contains(t, infos[0].Failure, "disk full")

		disk.Vacate()
		for i, version := range []int{1, 1, 3} {
			s.exact(behind[i], version)
		}
	})
}

func TestCommitCostsWhatHasChanged(t *testing.T) {
	const commits = 30
	written := func(partitions int) (bytes int64) {
		standalone(t, func(s *site) {
			if partitions > 3 {
				require.NoError(s, s.log.AddPartitions(s.ctx, "events", partitions))
			}
			var all []leat.Record
			for i := range 3000 {
				all = append(all, eventOf(fmt.Sprint(i), event{}))
			}
			s.produce(all...)
			a := s.open(config{})
			s.sync(a)
			bytes = -s.log.Metrics().Storage.WALBytes
			for range commits {
				s.add(1)
				s.sync(a)
			}
			bytes += s.log.Metrics().Storage.WALBytes
			require.NoError(s, a.Close())
			s.add(20)
			s.exact(s.open(config{}), 1)
		})
		return bytes
	}
	require.Less(t, written(300), 2*written(3))
}

func TestPagedPositionEverywhere(t *testing.T) {
	everywhere(t, func(s *site) {
		require.NoError(s, s.log.AddPartitions(s.ctx, "events", 40))
		s.add(100)
		first, second := s.open(config{}), s.open(config{})
		s.exact(second, 1)
		require.NoError(s, first.Close())
		s.add(3)
		s.exact(second, 1)
		require.NoError(s, s.log.DeleteTopic(s.ctx, "totals.v1"))
		s.exact(second, 1)
		infos, err := s.log.Aggregates(s.ctx)
		require.NoError(s, err)
		require.Zero(s, infos[0].Lag)
	})
}

func TestPositionHasNoPagesBesideRelease070(t *testing.T) {
	standalone(t, func(s *site) {
		require.NoError(s, s.log.AddPartitions(s.ctx, "events", 40))
		a := s.open(config{})
		s.sync(a)
		positions, err := leat.OpenTable(s.ctx, s.log, "totals.positions", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{})
		require.NoError(s, err)
		hasPages := func() bool {
			s.add(100)
			s.exact(a, 1)
			pages, err := positions.Prefix("1/").Page(s.ctx, 1)
			require.NoError(s, err)
			return len(pages) > 0
		}
		old, err := s.log.JoinGroup(s.ctx, "totals.v1", []string{"totals.positions"})
		require.NoError(s, err)
		time.Sleep(10 * time.Second)
		require.False(s, hasPages())
		require.NoError(s, old.Close())
		require.True(s, hasPages())
	})
}
