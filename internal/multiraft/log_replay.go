package multiraft

import (
	"errors"

	"github.com/lni/dragonboat/v4/raftio"
	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store"
)

// At startup dragonboat reads all entries after the last snapshot, and discards the commands that the store has applied.
// Their batches can amount to gigabytes, and no shard sends a heartbeat or a vote during a read. So those commands are
// omitted until the replica campaigns: only a leader needs them, for its followers.

// replaySkipMax bounds the entries before the snapshot that replay scans past. Only a log that is retained for an absent
// replica has more.
const replaySkipMax = 16 * DefaultLogTailEntries

// beginReplay records the applied index of a data replica that is starting.
func (l *logDB) beginReplay(shard, replica uint64, applied base.RaftIndex) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.replays[raftio.GetNodeInfo(shard, replica)] = uint64(applied)
}

var errReplayed = errors.New("end of the applied entries")

// replay returns the first entries of [low, high) whose commands dragonboat will discard, without those commands.
func (l *logDB) replay(shard, replica, low, high uint64) (entries []pb.Entry, err error) {
	l.mu.Lock()
	high = min(high, l.replays[raftio.GetNodeInfo(shard, replica)]+1)
	l.mu.Unlock()
	if low+1 >= high { // one entry is not worth a scan
		return nil, nil
	}
	err = l.store.LogHeads(base.ShardID(shard), base.ReplicaID(replica), func(le store.LogEntry) error {
		switch index, next := uint64(le.Index), low+uint64(len(entries)); {
		case index >= high || index > next || index+replaySkipMax < low:
			return errReplayed
		case index < low:
			return nil
		}
		e, err := decodeLogHead(le)
		if e.Type == pb.EncodedEntry {
			e.Cmd = unreadableCommand
		}
		entries = append(entries, e)
		return err
	})
	if err != nil && !errors.Is(err, errReplayed) {
		return nil, err
	}
	return entries, nil
}
