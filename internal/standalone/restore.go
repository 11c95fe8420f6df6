package standalone

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/archive"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/raftmeta"
)

// Restore converts the store to a standalone Log if it holds a backup. It must be the first step of
// opening a Log, and runs again after a crash. If rows is set, table rows are built now instead of
// on first use, as converting the directory to a cluster node requires.
func Restore(ctx context.Context, host engine.SettingsHost, m engine.Machine, rows bool) error {
	r, err := backup.Load(m.Store)
	if err != nil {
		return err
	}
	source, err := backup.ReadDefaults(m.Store.FS(), m.Dir)
	switch {
	case err != nil:
	case r != nil:
		err = restoreRecord(ctx, host, m, r, rows)
	case source != nil: // a standalone Log's checkpoint
		err = restoreCheckpoint(ctx, m)
	}
	if err != nil || source == nil {
		return err
	}
	return restoreDefaults(host, m, source)
}

// restoreCheckpoint separates a standalone Log's checkpoint from the producers of its source.
func restoreCheckpoint(ctx context.Context, m engine.Machine) error {
	if err := archive.Disown(m.Store); err != nil {
		return err
	}
	r := new(backup.Record)
	err := m.Store.Scan(topicPrefix, func(name string, value []byte) error {
		t, err := decode(name, value)
		if err == nil {
			r.Topics = append(r.Topics, &backup.RecordTopic{Name: t.Name, PartitionIDs: t.PartitionIDs})
		}
		return err
	})
	if err != nil {
		return err
	}
	if _, err := abandonTransactions(ctx, m, r); err != nil {
		return err
	}
	return m.Store.Update(func(tx *store.Tx) error {
		next, err := number(tx.Get(producerIDsSetting))
		if err != nil {
			return fmt.Errorf("setting %q: %w", producerIDsSetting, err)
		}
		return skipProducerIDs(tx, m, int64(next))
	})
}

// restoreRecord creates the topics and configs that the record of a cluster's backup lists.
func restoreRecord(ctx context.Context, host engine.SettingsHost, m engine.Machine, r *backup.Record, rows bool) error {
	if !r.Whole {
		whole, _ := strings.CutSuffix(m.Dir, ".unfinished")
		return &engine.DirectoryError{Dir: m.Dir, Rule: fmt.Sprintf("the backup is incomplete: run the backup again to resume it, then open %s", whole)}
	}
	// Remove the backup mark, so that a later backup cannot replace this directory.
	fsys := m.Store.FS()
	if err := fsys.Remove(fsys.PathJoin(m.Dir, backup.Mark)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := diskfs.SyncDir(fsys, m.Dir); err != nil {
		return err
	}
	producers, err := abandonTransactions(ctx, m, r)
	if err != nil {
		return err
	}
	for _, t := range r.Topics {
		if !rows || t.Properties["leat.table"] != "true" {
			continue
		}
		for i, id := range t.PartitionIDs {
			p, err := m.Store.Partition(id)
			if err == nil {
				err = p.KeepRows(true)
			}
			if err != nil {
				return engine.WithTopic(t.Name, fmt.Errorf("partition %d: %w", i, err))
			}
		}
	}
	return m.Store.Update(func(tx *store.Tx) error {
		for _, t := range r.Topics {
			s, err := host.EncodeSettings(engine.Settings{Partitions: len(t.PartitionIDs), Properties: t.Properties})
			if err != nil {
				return engine.WithTopic(t.Name, err)
			}
			if err := set(tx, &record{Version: recordVersion, Name: t.Name, ID: textID(t.ID), Created: t.Created, Stored: s, PartitionIDs: t.PartitionIDs}); err != nil {
				return err
			}
		}
		for _, c := range r.Configured {
			v, err := json.Marshal(configRecord{configVersion, c.Kind, c.Name, c.Configs})
			if err != nil {
				return err
			}
			if err := tx.Set(configSetting(raftmeta.Resource{Kind: c.Kind, Name: c.Name}), v); err != nil {
				return err
			}
		}
		return errors.Join(
			tx.Set(engine.NextPartitionIDSetting, binary.BigEndian.AppendUint64(nil, uint64(r.NextPartition))),
			skipProducerIDs(tx, m, max(r.HighestProducerID, producers)),
			tx.Set(engine.LeaderEpochSetting, binary.BigEndian.AppendUint64(nil, uint64(r.LeaderEpoch+1))),
			tx.Delete(backup.Setting),
		)
	})
}

// restoreQueues commits the holds of the transactions that were decided to commit. The other holds are
// aborted like those that a crash leaves.
func restoreQueues(m engine.Machine, r *backup.Record, outcomes map[int64]txn.Outcome) error {
	for _, c := range r.Configured {
		if _, isQueue := c.Configs[properties.ShareKeep]; isQueue && !m.Store.HasShares() {
			m.Logger.Warn("restore: the backup lacks the queue's state; delete the queue to use it again", "group", c.Name)
		}
	}
	var holds []store.ShareHold
	for _, h := range r.Holds {
		o, owner := outcomes[h.ProducerID], queue.Owner{Epoch: h.ProducerEpoch}
		if !o.Commit || !owner.EndedBy(o.Producer.Epoch) || !slices.Contains(o.Partitions, base.TopicPartition{Topic: h.Topic, Partition: h.Partition}) {
			continue
		}
		p, err := m.Store.Partition(h.PartitionID)
		if err != nil {
			return engine.WithTopic(h.Topic, fmt.Errorf("partition %d: %w", h.Partition, err))
		}
		holds = append(holds, store.ShareHold{Share: p.Share(string(h.Group)), ID: h.ID})
	}
	if len(holds) == 0 {
		return nil
	}
	return m.Store.CommitHolds(&store.Append{Holds: holds})
}
