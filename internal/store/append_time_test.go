package store

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/batchtest"
)

// LogAppendTime timestamps do not follow the clock backwards unless it was far ahead, and a
// duplicate gets the stored timestamp.
func TestAppendTimes(t *testing.T) {
	s, err := Open(db.Options{Dir: "store", FS: db.NewMemFS()})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	p, err := s.Partition(1)
	require.NoError(t, err)
	sequence := int32(0)
	appendAt := func(ms int64, sequence int32) *storetype.Append {
		batch := batchtest.OfValues(t, recordbatch.FinishOptions{ProducerID: 7, BaseSequence: sequence}, 5, "v")
		recordbatch.SetLogAppendTime(batch, ms)
		recordbatch.Reseal(batch)
		h, err := recordbatch.Verify(batch)
		require.NoError(t, err)
		a := &storetype.Append{Partition: p, Batch: batch, Header: h, AheadMax: 100}
		require.NoError(t, s.Append([]*storetype.Append{a}, storetype.AppendHooks{}))
		require.NoError(t, a.Err)
		return a
	}
	for _, tt := range []struct{ clock, want int64 }{
		{1000, 1000}, {990, 1000}, {1001, 1001}, {901, 1001}, {900, 900}, {899, 900},
		{9000, 9000}, {950, 950}, {940, 950}, // a clock that was wrong for a while
	} {
		a := appendAt(tt.clock, sequence)
		sequence++
		require.Equal(t, tt.want, a.Header.MaxTimestamp, "the clock says %d", tt.clock)
		stored, err := p.BatchTime(a.BaseOffset)
		require.NoError(t, err)
		require.Equal(t, tt.want, stored, "the clock says %d", tt.clock)
	}
	retry := appendAt(5000, sequence-1)
	require.True(t, retry.Duplicate)
	require.EqualValues(t, 950, retry.Header.MaxTimestamp)
}
