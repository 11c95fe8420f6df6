package store

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/layout"
)

var rangeOfB = []storetype.KeyRange{{From: []byte("b"), To: []byte("c")}}

// The database does not show the earlier batches of the commit that validates a range.
func TestRangeSeesWritesOfSameCommit(t *testing.T) {
	pending := recordbatch.FinishOptions{ProducerID: 7, Transactional: true}
	for _, by := range []recordbatch.FinishOptions{nobody, pending} {
		for key, want := range map[string]error{"a": nil, "b": storetype.ErrRowChanged, "c": nil} {
			s := openMem(t, db.NewMemFS())
			ps := tables(t, s, 2)
			write, reader := keyed(t, by, 1, keyValue{key: key, value: "v"}), keyed(t, nobody, 1, keyValue{key: "decided", value: "v"})
			write.Partition, write.Ended = ps[0], -1
			reader.Partition, reader.Ranges = ps[1], []storetype.RangeRead{{Partition: ps[0], RangeCondition: storetype.RangeCondition{Newest: -1, Keys: rangeOfB}}}
			require.NoError(t, s.Append([]*storetype.Append{write, reader}, storetype.AppendHooks{}))
			require.NoError(t, write.Err)
			require.ErrorIs(t, reader.Err, want, "producer %d writes %s", by.ProducerID, key)
		}
	}
}

// A read is rejected once a change after it is forgotten, but not because of other partitions' changes.
func TestRowChangesAreBounded(t *testing.T) {
	var changes rowChanges
	var busy, quiet partitionRows
	changes.add(&quiet, []byte("a"), 0)
	key := bytes.Repeat([]byte("z"), changeBlockBytes/4)
	for at := range base.Offset(20) {
		changes.add(&busy, key, at)
		require.False(t, changes.mayAffect(&busy, &storetype.RangeCondition{Newest: max(-1, at-4), Keys: rangeOfB}))
	}
	require.LessOrEqual(t, len(changes.now.keys)+len(changes.old.keys), 2*changeBlockBytes)
	require.True(t, changes.mayAffect(&busy, &storetype.RangeCondition{Newest: 5, Keys: rangeOfB}))
	require.True(t, changes.mayAffect(&quiet, &storetype.RangeCondition{Newest: -1, Keys: rangeOfB}))
	require.False(t, changes.mayAffect(&quiet, &storetype.RangeCondition{Newest: 0, Keys: rangeOfB}))
}

func TestLastRecordEncodings(t *testing.T) {
	conditions := &storetype.UpdateConditions{Last: &storetype.LastRecord{Offset: -1, Newest: 4}}
	require.Equal(t, []byte{1, 2, 0, 5, 0}, conditions.AppendTo(nil))
	decoded, err := storetype.DecodeUpdateConditions(conditions.AppendTo(nil))
	require.NoError(t, err)
	require.Equal(t, conditions, decoded)

	for stored, want := range map[string]layout.PartitionState{
		"\x03\x00\x09\x00\x00\x00\x00\x00\x00\x08":             {Next: 9, LastRecord: 7, TracksLast: true},
		"\x04\x00\x09\x00\x00\x00\x00\x00\x00\x10\x01\x00\x00": {Next: 9, LastRecord: -1, TracksLast: true, Shard: 16},
	} {
		require.Equal(t, []byte(stored), want.Encode())
		var got layout.PartitionState
		require.NoError(t, got.Decode([]byte(stored)))
		require.Equal(t, want, got)
		require.Error(t, got.Decode([]byte(stored[:len(stored)-1])))
	}
}
