package standalone

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestRestoredEpoch(t *testing.T) {
	at := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	first := restoredEpoch(5, at, at.Add(time.Hour))
	require.Greater(t, restoredEpoch(6, at.Add(time.Hour), at.Add(time.Hour+time.Second)), first, "a newer backup of the source")
	ahead := restoredEpoch(5, at, at.AddDate(9, 0, 0))
	require.Greater(t, restoredEpoch(ahead, at, at.Add(time.Second)), restoredEpoch(ahead, at, at), "after a restore with a wrong clock")
	for _, wrong := range []time.Time{time.Unix(0, 0), at.AddDate(200, 0, 0)} {
		require.Equal(t, first+epochsSkipped, restoredEpoch(first, at, wrong))
	}
}
