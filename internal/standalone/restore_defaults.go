package standalone

import (
	"encoding/json"
	"fmt"
	"maps"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/raftmeta"
)

// restoreDefaults stores what the topics and groups of a backup inherited from its source. The file
// is removed last, so a crash repeats the restore.
func restoreDefaults(host engine.SettingsHost, m engine.Machine, source *engine.Defaults) error {
	fsys := m.Store.FS()
	var topics []*record
	err := m.Store.Scan(topicPrefix, func(name string, value []byte) error {
		r, err := decode(name, value)
		if err != nil {
			return err
		}
		s, err := host.DecodeSettings(r.Stored)
		if err == nil {
			r.Stored, err = host.EncodeSettings(host.RestoredSettings(r.Name, s, *source))
		}
		if err != nil {
			return engine.WithTopic(r.Name, err)
		}
		topics = append(topics, r)
		return nil
	})
	if err == nil && len(topics) > 0 { // without topics there are no committed offsets either
		err = m.Store.Update(func(tx *store.Tx) error {
			for _, r := range topics {
				if err := set(tx, r); err != nil {
					return err
				}
			}
			return restoreOffsetsRetention(tx, source.OffsetsRetentionMinutes)
		})
	}
	if err == nil {
		err = fsys.Remove(fsys.PathJoin(m.Dir, backup.DefaultsFile))
	}
	if err == nil {
		err = diskfs.SyncDir(fsys, m.Dir)
	}
	if err != nil {
		return fmt.Errorf("restoring the defaults of the backup in %s: %w", m.Dir, err)
	}
	return nil
}

// restoreOffsetsRetention stores a retention above the default as a config of all nodes. A cluster
// that starts from this directory has it in its metadata.
func restoreOffsetsRetention(tx *store.Tx, minutes int64) error {
	if minutes <= int64(properties.DefaultOffsetsRetention/time.Minute) {
		return nil
	}
	name := configSetting(raftmeta.Resource{Kind: raftmeta.ResourceNode})
	configs := make(map[string]string)
	v, ok, err := tx.Get(name)
	if err == nil && ok {
		var old configRecord
		old, err = decodeConfigs(name, v)
		maps.Copy(configs, old.Configs)
	}
	if err != nil {
		return err
	}
	configs[properties.RestoredOffsetsRetention] = strconv.FormatInt(minutes, 10)
	if v, err = json.Marshal(configRecord{configVersion, raftmeta.ResourceNode, "", configs}); err != nil {
		return err
	}
	return tx.Set(name, v)
}
