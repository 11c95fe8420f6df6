package replicas

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/leatlog/leat/internal/store"
)

// floorPrefix starts the name of a setting with the terms of a deleted topic; see routing.Floors.
const floorPrefix = "cluster-epochs/"

func (mgr *Manager) loadFloors() error {
	return mgr.core.Store.Scan(floorPrefix, func(name string, value []byte) error {
		var terms []uint64
		if err := json.Unmarshal(value, &terms); err != nil {
			return fmt.Errorf("setting %q: %w", name, err)
		}
		mgr.core.Floors.Restore(strings.TrimPrefix(name, floorPrefix), terms)
		return nil
	})
}

// saveFloors stores the terms of deleted topics until the node closes. follow must not wait for the disk.
func (mgr *Manager) saveFloors() {
	for closing := false; !closing; {
		select {
		case <-mgr.adopted:
		case <-mgr.core.Ctx.Done():
			closing = true
		}
		changes := mgr.core.Floors.TakeChanges()
		if len(changes) == 0 {
			continue
		}
		if err := mgr.core.Store.Update(func(tx *store.Tx) error { return writeFloors(tx, changes) }); err != nil {
			mgr.core.Logger.Warn("storing the leader epochs of deleted topics failed", "topics", len(changes), "err", err)
		}
	}
}

func writeFloors(tx *store.Tx, changes map[string][]uint64) error {
	for topic, terms := range changes {
		value, err := json.Marshal(terms)
		if terms == nil {
			err = tx.Delete(floorPrefix + topic)
		} else if err == nil {
			err = tx.Set(floorPrefix+topic, value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
