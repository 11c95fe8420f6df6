package coordhost

import (
	"bytes"
	"encoding/json"
	"fmt"
)

// Settings is the node's own durable key-value storage.
type Settings interface {
	Get(name string) (value []byte, ok bool, err error)
	Set(name string, value []byte) error
}

// namesSetting is the setting with a copy of the group ids in a partition of __consumer_offsets. One bad sector can hold
// all records of a group, and a salvage could not name that group without the copy.
func namesSetting(partition int32) string { return fmt.Sprintf("group-names/%d", partition) }

// KeptNames returns the groups that a partition of __consumer_offsets had when this node last stored their names.
func KeptNames(s Settings, partition int32) (groups []string, err error) {
	v, ok, err := s.Get(namesSetting(partition))
	if !ok {
		return nil, err
	}
	return groups, json.Unmarshal(v, &groups)
}

// keepNames is coordinator.Options.KeepNames.
func (g *Groups) keepNames(partition int32, groups []string) {
	if g.o.Settings == nil {
		return
	}
	names, _ := json.Marshal(groups) // strings always can be encoded
	old, ok, err := g.o.Settings.Get(namesSetting(partition))
	if err == nil && (ok || len(groups) > 0) && !bytes.Equal(old, names) {
		err = g.o.Settings.Set(namesSetting(partition), names)
	}
	if err != nil { // the store reports its own failure, and the next check tries again
		g.o.Logger.Debug("storing the names of groups failed", "partition", partition, "err", err)
	}
}
