package store

import (
	"encoding/json"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/layout"
)

// errSharesLost is returned where the absence of a share group's state would otherwise look like a group without jobs.
var errSharesLost = fmt.Errorf("%w: the state of queues was lost with a damaged file; %w", storetype.ErrCorrupt, db.ErrAcceptLoss)

// loadLostShares reads and reports the partitions in which a salvage has removed the state of share groups.
func (s *Store) loadLostShares() error {
	v, ok, err := s.Get(layout.LostSharesSetting)
	if err != nil || !ok {
		return err
	}
	if err := json.Unmarshal(v, &s.lostShares); err != nil {
		return fmt.Errorf("%w: setting %q: %w", storetype.ErrCorrupt, layout.LostSharesSetting, err)
	}
	s.ReportLostShares(s.lostShares, errSharesLost)
	return nil
}

// SharesLost reports whether a salvage may have removed the state of share groups in a standalone partition. Until
// AcceptLostShares, the groups without state there fail with ErrCorrupt, and so does ShareGroups.
func (s *Store) SharesLost(id base.PartitionID) bool { return s.lostShares.Contains(id) }

// HasLostShares reports whether SharesLost holds for any ID.
func (s *Store) HasLostShares() bool { return len(s.lostShares) > 0 }

// AcceptLostShares ends SharesLost. The store must not be in concurrent use.
func (s *Store) AcceptLostShares() error {
	s.lostShares = nil
	return s.Update(func(tx *Tx) error { return tx.Delete(layout.LostSharesSetting) })
}

// Replace stores a step without checking its sequence, and in a replica without a Raft entry. The store must not be in
// concurrent use.
func (x Share) Replace(w queue.Write) error {
	if err := x.p.store.EnableShares(); err != nil {
		return err
	}
	return x.p.store.Update(func(tx *Tx) error { return x.apply(tx.b, w) })
}
