package standalone

import (
	"context"
	"fmt"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/diskfs"
)

// restoreDefaults stores what the topics and groups of a backup inherited from its source. The file
// is removed last, so a crash repeats the restore.
func restoreDefaults(host engine.SettingsHost, m local.Machine, source *engine.Defaults) error {
	if err := restorePolicy(host, m, source); err != nil {
		return fmt.Errorf("restoring the deletion policy of the backup in %s: %w", m.Dir, err)
	}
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
	if err == nil && len(topics) > 0 {
		err = m.Store.Update(func(tx *store.Tx) error {
			for _, r := range topics {
				if err := set(tx, r); err != nil {
					return err
				}
			}
			return nil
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

// restorePolicy stores the source's deletion policy, and reports it to host.
func restorePolicy(host engine.SettingsHost, m local.Machine, source *engine.Defaults) error {
	set := &configs{store: m.Store}
	var restored map[string]string
	err := set.AlterConfigured(context.Background(), engine.PolicyResource(), func(now map[string]string) (map[string]string, error) {
		restored = host.RestoredPolicy(now, source)
		return restored, nil
	})
	if err == nil {
		host.PolicyChanged(restored)
	}
	return err
}
