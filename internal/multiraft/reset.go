package multiraft

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
)

// Reset accepts the losses of a data shard's only voter, which must be stopped. The replica keeps its applied entries, and
// the later ones up to the first that is lost. It continues as the only member, at the Raft address addr and in a higher term.
// joined is as ShardConfig.Join. The changes are not atomic, so the store should be a copy.
//
// The non-voting replicas in learners count as removed afterwards, because they may have entries that the voter has lost.
func Reset(s *store.Store, r storetype.LogReplica, addr string, joined bool, learners []base.ReplicaID) error {
	// Clients may have seen a term in which no batch was written. Force raises the term far enough if this one is lost.
	seen, err := readReplicaLog(s, r)
	if err == nil || errors.Is(err, storetype.ErrCorrupt) {
		err = s.ResetReplica(r, func(index base.RaftIndex, term uint64) (store.AdoptedRecords, error) {
			return soleMemberRecords(r, addr, joined, index, term, max(term, seen.state.Term), learners)
		})
	}
	if err != nil {
		return fmt.Errorf("shard %d, replica %d: %w", r.Shard, r.Replica, err)
	}
	forced, err := Force(s, r, addr, true)
	if err != nil {
		return err
	}
	return s.Update(func(tx *store.Tx) error { return tx.ForceReplica(forced) })
}
