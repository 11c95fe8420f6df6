package adminclient

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestResetOffset(t *testing.T) {
	for r, want := range map[Reset]int64{
		{ToEarliest, 0}: 10, {ToLatest, 0}: 20, {ToTime, 0}: 12, {ToOffset, 3}: 10, {ToOffset, 17}: 17, {ToOffset, 30}: 20,
		{ShiftBy, -2}: 13, {ShiftBy, 2}: 17, {ShiftBy, math.MinInt64}: 10, {ShiftBy, math.MaxInt64}: 20,
	} {
		got, ok := r.Offset(15, 10, 20, 12)
		require.True(t, ok, r)
		require.Equal(t, want, got, r)
	}
	got, _ := Reset{Kind: ToTime}.Offset(-1, 10, 20, -1)
	require.EqualValues(t, 20, got, "no record at or after the time")
	_, ok := Reset{ShiftBy, 1}.Offset(-1, 10, 20, 12)
	require.False(t, ok, "no committed offset to shift")
}
