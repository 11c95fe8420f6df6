package store

import (
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

// A replica records what it has removed: which tombstones, and which offsets had only transaction markers. Without those
// keys it assumes the worst, so a reader that is behind would get an error merely because the replica has moved.
//
// A snapshot therefore carries the keys, as its last setting. Release 0.7.0 accepts any setting, but no new kind of frame.
// Each key is valid only for the partition state in its value, so a receiver whose batches differ ignores it.
//
//	value:  for each key: uvarint partition, uvarint index in removalKeys, string value
const removalsSetting = "\xffremovals"

var removalKeys = [...]func(base.PartitionID) []byte{keys.Tombstones, keys.DeletedMarkers}

// removals writes removalsSetting, if any partition has such a key.
func (e *exporter) removals(members []base.PartitionID) error {
	var all []byte
	for _, id := range members {
		for n, key := range removalKeys {
			value, ok, err := e.v.s.GetKeyFrom(e.v.snapshot, key(id))
			if err != nil {
				return err
			}
			if ok {
				all = binfmt.AppendBytes(binfmt.AppendUvarints(all, uint64(id), uint64(n)), value)
			}
		}
	}
	if all == nil {
		return nil
	}
	return e.setting([]byte(removalsSetting), all)
}

// adoptRemovals replaces the installed removalsSetting by its keys. A crash before that only loses them.
func (i *importer) adoptRemovals() error {
	setting := keys.ShardSetting(i.sh.id, removalsSetting)
	all, ok, err := i.s.GetKey(setting)
	if !ok {
		return err
	}
	installed := make(map[base.PartitionID]bool)
	for _, id := range i.staged.partitions {
		installed[id] = true
	}
	return i.s.WriteDirectly(true, func(b *kv.Batch) error {
		err := b.Delete(setting)
		for d := binfmt.NewDecoder(all); d.Len() > 0 && !d.Failed(); {
			id := base.PartitionID(d.Uvarint())
			n := d.Uvarint()
			value := d.Bytes()
			// A node of 0.7.0 stores the setting and passes it on, so it may name a partition that is gone.
			if !d.Failed() && installed[id] && n < uint64(len(removalKeys)) {
				err = errors.Join(err, b.Set(removalKeys[n](id), value))
			}
		}
		return err
	})
}
