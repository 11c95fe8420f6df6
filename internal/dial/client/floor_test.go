package client

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFloorIsLoweredOnlyByTheLeaderInALaterSession(t *testing.T) {
	var f floor
	check := func(want int, unconfirmed bool, after string) {
		t.Helper()
		require.EqualValues(t, want, f.load(), after)
		require.Equal(t, unconfirmed, f.unconfirmed(), after)
	}
	f.raise(1, 9)
	f.confirm(1, 8)
	check(9, false, "a reply that was overtaken")
	f.raise(2, 5)
	check(9, true, "a node that lags")
	f.confirm(1, 8)
	check(9, true, "a reply from an ended session")
	f.confirm(2, 12)
	check(9, false, "a leader that has lost nothing")
	f.raise(3, 4)
	f.confirm(3, 3)
	check(4, false, "a rollback and a concurrent write")
}
