package replicas

import (
	"encoding/json"
	"fmt"
	"maps"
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

// saveFloors stores the terms of deleted topics with write, until the node closes. follow must not wait for the disk.
func (mgr *Manager) saveFloors(write func(changes map[string][]uint64) error) {
	retry := mgr.core.Clock.NewTimer(followRetry)
	defer retry.Stop()
	unsaved := make(map[string][]uint64)
	for closing := false; !closing; {
		select {
		case <-mgr.adopted:
		case <-retry.C():
		case <-mgr.core.Ctx.Done():
			closing = true
		}
		maps.Copy(unsaved, mgr.core.Floors.TakeChanges())
		if len(unsaved) == 0 {
			continue
		}
		// unsaved cannot keep growing: the deletion of a topic reaches this node only through the same store.
		err := write(unsaved)
		mgr.core.ReportBlocked("storing the leader epochs of deleted topics failed", err)
		if err != nil {
			retry.Reset(followRetry)
		} else {
			unsaved = make(map[string][]uint64)
		}
	}
}

func (mgr *Manager) storeFloors(changes map[string][]uint64) error {
	return mgr.core.Store.Update(func(tx *store.Tx) error { return writeFloors(tx, changes) })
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
