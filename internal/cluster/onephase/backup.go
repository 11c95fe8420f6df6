package onephase

import (
	"fmt"
	"hash/fnv"
	"maps"
	"slices"
	"strconv"

	"github.com/leatlog/leat/internal/base"
)

// A one-phase commit leaves nothing in __transaction_state, so a backup detects and pauses it here.

// Hold pauses new proposals for txn.HoldMax, or resumes them if on is false.
func (l *Leader) Hold(on bool) { l.gate.Hold(on) }

// Mark returns a token that changes with each commit in a shard that this node leads, and with each such
// leadership. It is empty if that is unknown. If it is the same before and after some reads that follow
// read barriers, all of them saw the same commits.
func (l *Leader) Mark() string {
	led := make(map[base.ShardID]uint64)
	for _, sh := range l.core.Shards.All() {
		if leader, term, ok := sh.Raft.Leader(); ok && leader == sh.Replica {
			led[sh.ID] = term
		}
	}
	sum := fnv.New64a()
	for _, shard := range slices.Sorted(maps.Keys(led)) {
		last, err := l.core.Store.LastCommit(shard)
		if err != nil {
			return ""
		}
		fmt.Fprintln(sum, shard, led[shard], last)
	}
	return strconv.FormatUint(sum.Sum64(), 16)
}
