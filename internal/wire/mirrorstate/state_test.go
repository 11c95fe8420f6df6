package mirrorstate

import (
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const kafkaMetadataMax = 4096

// stored is metadata that every later version must read.
const stored = `{"source":"S","partition":1,"epoch":2,"next":30,"read":29,"sum":7,"target":"T","to":4,"end":90,"origin":27,"step":5,` +
	`"doubtful":true,"topic":"out","from":10,"from_end":60,"reset":true,"stopped":"why","error":"what","copied":1000,"synced":2000,"lost":3,"lost_at":4000,"deletions_missing":true}`

func TestStoredForm(t *testing.T) {
	want := State{Checkpoint: Checkpoint{Source: "S", Partition: 1, Epoch: 2, Next: 30, Read: 29, Sum: 7, Target: "T", To: 4, End: 90, Origin: 27, Step: 5, Doubtful: true},
		Topic: "out", From: 10, FromEnd: 60, Reset: true, Stopped: "why", Error: "what", Copied: 1000, Synced: 2000, Lost: 3, LostAt: 4000, DeletionsMissing: true}
	assert.Equal(t, want, Decode(30, stored))
	got, err := want.Encode()
	require.NoError(t, err)
	assert.Equal(t, stored, got)
	assert.Equal(t, []Checkpoint{want.Checkpoint}, DecodeCheckpoints("["+stored+"]"))
}

func TestForeignCommitIsReset(t *testing.T) {
	for _, metadata := range []string{"", "member-1", `{"next":5}`, stored} {
		assert.Equal(t, State{Checkpoint: Checkpoint{Next: 5}, Reset: true}, Decode(5, metadata), metadata)
	}
}

func TestMetadataFitsKafkasLimit(t *testing.T) {
	const id, offset = "0123456789012345678901", 999_999_999_999_999
	c := Checkpoint{Source: id, Partition: 99_999, Epoch: 999_999_999, Next: offset, Read: offset, Sum: 1<<32 - 1, Millis: 1<<32 - 1, Target: id, To: 99_999, End: offset, Origin: offset,
		Step: offset, Fork: 999_999_999, Base: offset}
	metadata, err := EncodeCheckpoints(slices.Repeat([]Checkpoint{c}, CheckpointsMax))
	require.NoError(t, err)
	assert.LessOrEqual(t, len(metadata), kafkaMetadataMax)
	span := Span{Next: offset, To: 99_999, End: offset, Oldest: today, Ran: today, Down: today, Waited: today, Earlier: today}
	copies := Copies{Wall: today, Next: offset, Spans: slices.Repeat([]Span{span}, spansMax)}
	metadata, err = State{Checkpoint: c, Copies: copies.Encode(), Held: true, From: offset, FromEnd: offset, Copied: today, Synced: today, Lost: offset, LostAt: today,
		Topic: strings.Repeat("t", 249), Error: strings.Repeat("\x00", 10_000), Stopped: strings.Repeat("s", 100)}.Encode()
	require.NoError(t, err)
	assert.LessOrEqual(t, len(metadata), kafkaMetadataMax)
}

func FuzzDecode(f *testing.F) {
	f.Add(int64(30), stored)
	f.Fuzz(func(t *testing.T, offset int64, metadata string) {
		s := Decode(offset, metadata)
		require.Equal(t, offset, s.Next)
		again, err := s.Encode()
		require.NoError(t, err)
		require.Equal(t, s.Checkpoint, Decode(offset, again).Checkpoint)
	})
}
