package store

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"path"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/vlog"
	"github.com/leatlog/leat/internal/test/testenv"
)

// scrubFor opens a store, scrubs it for d, and returns the corruptions found and the bytes read.
func scrubFor(t *testing.T, fs db.FS, readOnly bool, o ScrubOptions, d time.Duration) ([]db.Damage, int64) {
	t.Helper()
	// ReadOnly keeps Pebble from reading anything by itself.
	s, err := Open(db.Options{Dir: "log", FS: fs, ApartBytes: 2000, Clock: base.SystemClock{}, ReadOnly: readOnly})
	if readOnly && errors.Is(err, storetype.ErrCorrupt) { // the settings
		return []db.Damage{{Err: err}}, 0
	}
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { s.Scrub(ctx, o) })
	time.Sleep(d)
	cancel()
	wg.Wait()
	found, read := s.Damages(), s.Metrics().ScrubbedBytes
	require.NoError(t, s.Close())
	return found, read
}

// TestScrub corrupts each file in turn and checks that the scrub finds the corruption without any
// reader.
func TestScrub(t *testing.T) {
	testenv.Sequential(t)
	partitions := testenv.Size(2, 4)
	whole, _ := manyTopics(t, partitions)
	tried := 0
	for _, name := range slices.Sorted(maps.Keys(whole)) {
		if !diskfs.IsTable(name) && path.Ext(name) != vlog.Suffix {
			continue
		}
		tried++
		changed := maps.Clone(whole)
		changed[name] = bytes.Clone(whole[name])
		changed[name][len(changed[name])/3] ^= 1
		synctest.Test(t, func(t *testing.T) {
			found, _ := scrubFor(t, changed.mem(t), true, ScrubOptions{}, defaultScrubDelay+time.Minute)
			require.NotEmpty(t, found, name)
		})
	}
	require.Greater(t, tried, partitions)
	synctest.Test(t, func(t *testing.T) {
		found, read := scrubFor(t, whole.mem(t), false, ScrubOptions{}, defaultScrubDelay+time.Minute)
		require.Empty(t, found)
		require.Greater(t, read, int64(partitions*3*2500))
	})
}

// TestScrubResumesAfterRestart checks that the scrub periodically reads everything, at the
// configured rate, across process restarts.
func TestScrubResumesAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := db.NewMemFS()
		s, err := Open(db.Options{Dir: "log", FS: fs, ApartBytes: 2000, Clock: base.SystemClock{}})
		require.NoError(t, err)
		for id := base.PartitionID(1); id <= 3; id++ {
			p, err := s.Partition(id)
			require.NoError(t, err)
			for range 30 {
				appendTo(t, p, sealed(t, -1, -1, -1, 1, string(make([]byte, 100_000))))
			}
		}
		require.NoError(t, s.Close())
		const all = 3 * 30 * 100_000
		state := func() (at scrubState) {
			s, err := Open(db.Options{Dir: "log", FS: fs, Clock: base.SystemClock{}})
			require.NoError(t, err)
			v, ok, err := s.Get(scrubSetting)
			require.NoError(t, err)
			require.True(t, ok)
			require.NoError(t, json.Unmarshal(v, &at))
			require.NoError(t, s.Close())
			return at
		}
		o := ScrubOptions{BytesPerSecond: 10_000, Delay: time.Second}
		began := time.Now().Add(time.Second).UnixMilli()
		_, first := scrubFor(t, fs, false, o, 5*time.Minute)
		require.InDelta(t, 3_000_000, first, 2*scrubChunkBytes)
		at := state()
		require.Equal(t, began, at.Began)
		require.False(t, at.Ended)
		_, second := scrubFor(t, fs, false, o, 15*time.Minute)
		require.InDelta(t, all, first+second, 3*scrubChunkBytes, "only data read since the last saved position is read again")
		require.Equal(t, scrubState{Began: began, Ended: true}, state())
		_, third := scrubFor(t, fs, false, o, 6*24*time.Hour)
		require.Zero(t, third)
		_, fourth := scrubFor(t, fs, false, o, 24*time.Hour)
		require.InDelta(t, all, fourth, 2*scrubChunkBytes)
	})
}

// TestScrubRateFollowsStoredSize simulates passes in which reading takes a fifth longer than its
// pause, and the process is down for some time after the first day.
func TestScrubRateFollowsStoredSize(t *testing.T) {
	const day, tb = 24 * time.Hour, 1_000_000_000_000
	o := ScrubOptions{Every: defaultScrubEvery}
	for _, stored := range []int64{tb, 10 * tb, 100 * tb} {
		for _, down := range []time.Duration{0, 3 * day} {
			var elapsed time.Duration
			for read := int64(0); read < stored; elapsed += scrubSaveInterval {
				if elapsed == day {
					elapsed += down
				}
				read += o.rate(stored, read, elapsed) * int64(scrubSaveInterval/time.Second) * 5 / 6
			}
			require.Less(t, elapsed, o.Every, "%d bytes, down for %v", stored, down)
		}
	}
	require.EqualValues(t, minScrubRate, o.rate(1<<30, 0, 0))
	require.InEpsilon(t, 19_000_000, o.rate(10*tb, 0, 0), 0.01)
	require.InEpsilon(t, maxScrubCatchUp*19_000_000, o.rate(10*tb, 0, 30*day), 0.01, "a late pass does not saturate the disk")
	o.BytesPerSecond = 1000
	require.EqualValues(t, 1000, o.rate(10*tb, 0, 30*day))
}

func scrubStateOf(t *testing.T, s *Store) (at scrubState) {
	v, _, err := s.Get(scrubSetting)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(v, &at))
	return at
}

func TestScrubCatchesUpAfterRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := db.NewMemFS()
		s, p := openPartition(t, db.Options{FS: fs, ApartBytes: 2000})
		for range 32 {
			appendTo(t, p, sealed(t, -1, -1, -1, 1, string(make([]byte, scrubChunkBytes/2))))
		}
		require.NoError(t, s.Close())
		o := ScrubOptions{Delay: time.Second, Every: 16 * time.Hour, minBytesPerSecond: 1}
		_, read := scrubFor(t, fs, false, o, 4*time.Hour)
		require.InDelta(t, 5*scrubChunkBytes, read, scrubChunkBytes)
		time.Sleep(5 * time.Hour)
		scrubFor(t, fs, false, o, 6*time.Hour+50*time.Minute)
		require.True(t, scrubStateOf(t, openMem(t, fs)).Ended)
	})
}

func TestScrubEndsDespiteFasterProducer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := openPartition(t, db.Options{ApartBytes: 2000})
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { s.Scrub(ctx, ScrubOptions{BytesPerSecond: scrubChunkBytes / 2, Delay: time.Second / 2}) })
		for range 6 {
			appendTo(t, p, sealed(t, -1, -1, -1, 1, string(make([]byte, scrubChunkBytes))))
			time.Sleep(time.Second)
		}
		cancel()
		wg.Wait()
		require.True(t, scrubStateOf(t, s).Ended)
		require.NoError(t, s.Close())
	})
}
