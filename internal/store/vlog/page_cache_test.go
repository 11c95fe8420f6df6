package vlog

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestEvictionSparesNewFilesAndThoseOfConsumers(t *testing.T) {
	c := pageCache{first: 11, readAt: make(map[uint64]time.Time)}
	now := time.Unix(1, 0)
	begin := func(file uint64) (evicted []uint64) {
		for from, to := c.takeEvictable(file, now); from < to; from++ {
			evicted = append(evicted, from)
		}
		return evicted
	}
	require.Empty(t, begin(15), "older files are from before Open")
	require.Equal(t, []uint64{11, 12}, begin(17))

	c.reading(14, now)
	c.reading(16, now)
	require.Equal(t, []uint64{13}, begin(30))

	now = now.Add(readerPatience)
	c.reading(17, now)
	require.Empty(t, begin(31))
	now = now.Add(time.Millisecond)
	require.Equal(t, []uint64{14, 15, 16}, begin(32), "the slower consumer has stopped")

	now = now.Add(readerPatience)
	c.following.Store(true)
	require.Len(t, begin(33), 12)
	require.Equal(t, []uint64{29, 30}, begin(50), "a consumer was at the end when file 33 began")

	now = now.Add(time.Hour)
	c.reading(2, now)
	require.Empty(t, begin(51), "a consumer replays old records")
	require.Len(t, c.readAt, 1)
}
