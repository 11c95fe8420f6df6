package multiraft

import (
	"fmt"
	"io"
	"testing"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/stretchr/testify/require"
)

// entriesAfter returns a Replicate message with n entries.
func entriesAfter(shard, index, n uint64, cmd []byte) pb.Message {
	m := pb.Message{Type: pb.Replicate, ShardID: shard, To: 2, Term: 2, LogIndex: index, LogTerm: 1}
	for i := range n {
		m.Entries = append(m.Entries, pb.Entry{Index: index + 1 + i, Term: 2, Cmd: cmd})
	}
	return m
}

func TestEntryQueueAlternatesBetweenShards(t *testing.T) {
	q := entryQueue{limit: queuedBytesMax}
	heartbeat := pb.Message{Type: pb.Heartbeat, ShardID: 1}
	others, idle := q.push([]pb.Message{entriesAfter(1, 10, 5, make([]byte, sliceBytes/2)), heartbeat, entriesAfter(1, 15, 0, nil), entriesAfter(2, 7, 1, nil)})
	require.True(t, idle)
	require.Equal(t, []pb.Message{heartbeat}, others)
	var written []string
	q.drain(func(slice []pb.Message) error {
		for _, m := range slice {
			written = append(written, fmt.Sprintf("%d: %d@%d+%d", m.ShardID, m.LogIndex, m.LogTerm, len(m.Entries)))
		}
		return nil
	})
	require.Equal(t, []string{"1: 10@1+2", "2: 7@1+1", "1: 12@2+2", "1: 14@2+1", "1: 15@1+0"}, written)
	require.Zero(t, q.bytes)
}

func TestEntryQueueAdmits(t *testing.T) {
	q := entryQueue{limit: queuedBytesMax}
	admits := func(m pb.Message) bool {
		kept, _, err := q.admit([]pb.Message{m})
		require.NoError(t, err)
		return len(kept) == 1
	}
	large := make([]byte, sliceBytes)
	q.push([]pb.Message{entriesAfter(1, 10, 2, large)})
	repeated := entriesAfter(1, 10, 3, large)
	require.False(t, admits(repeated))
	repeated.Term++
	require.True(t, admits(repeated))
	require.True(t, admits(entriesAfter(1, 12, 1, large)))

	q.push([]pb.Message{entriesAfter(2, 0, queuedBytesMax/sliceBytes, large)})
	require.False(t, admits(entriesAfter(1, 12, 1, large)))
	require.False(t, admits(entriesAfter(3, 0, 1, large)))
	require.True(t, admits(entriesAfter(3, 0, 1, nil)))
	require.True(t, admits(pb.Message{Type: pb.Heartbeat, ShardID: 1, To: 2}))

	q.drain(func([]pb.Message) error { return io.ErrClosedPipe })
	_, _, err := q.admit(nil)
	require.ErrorIs(t, err, io.ErrClosedPipe)
}
