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

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/raftmeta"
)

// Restore converts the store to a standalone Log if it holds a backup. It must be the first step of
// opening a Log, and runs again after a crash. If rows is set, table rows are built now instead of
// on first use, as converting the directory to a cluster node requires.
func Restore(ctx context.Context, host engine.SettingsHost, m local.Machine, rows bool) error {
	r, err := backup.Load(m.Store)
	if err != nil {
		return err
	}
	source, err := backup.ReadDefaults(m.Store.FS(), m.Dir)
	switch {
	case err != nil:
	case r != nil:
		err = restoreRecord(ctx, host, m, r, source, rows)
	case source != nil: // a standalone Log's checkpoint
		err = restoreCheckpoint(ctx, m, source)
	}
	if err != nil || source == nil {
		return err
	}
	return restoreDefaults(host, m, source)
}

// restoreCheckpoint separates a standalone Log's checkpoint from the clients of its source.
func restoreCheckpoint(ctx context.Context, m local.Machine, source *engine.Defaults) error {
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
	if _, err := fenceClients(ctx, m, r); err != nil {
		return err
	}
	return m.Store.Update(func(tx *store.Tx) error {
		next, err := number(tx.Get(producerIDsSetting))
		if err != nil {
			return fmt.Errorf("setting %q: %w", producerIDsSetting, err)
		}
		return errors.Join(skipProducerIDs(tx, m, int64(next)), raiseLeaderEpoch(tx, m, 0, source))
	})
}

// restoreRecord creates the topics and configs that the record of a cluster's backup lists.
func restoreRecord(ctx context.Context, host engine.SettingsHost, m local.Machine, r *backup.Record, source *engine.Defaults, rows bool) error {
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
	producers, err := fenceClients(ctx, m, r)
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
			raiseLeaderEpoch(tx, m, r.LeaderEpoch, source),
			tx.Delete(backup.Setting),
		)
	})
}

// fenceClients removes the source's clients from both coordinators. It returns the result of abandonTransactions.
func fenceClients(ctx context.Context, m local.Machine, r *backup.Record) (producers int64, err error) {
	producers, err = abandonTransactions(ctx, m, r, nil)
	if err != nil {
		return 0, err
	}
	return producers, removeMembers(ctx, m, r)
}

// partitionIDs returns the partitions of a topic, or nil.
func partitionIDs(r *backup.Record, topic string) []base.PartitionID {
	if i := slices.IndexFunc(r.Topics, func(t *backup.RecordTopic) bool { return t.Name == topic }); i >= 0 {
		return r.Topics[i].PartitionIDs
	}
	return nil
}

// restoreQueues commits the holds of the transactions that were decided to commit. The other holds are
// aborted like those that a crash leaves.
func restoreQueues(m local.Machine, r *backup.Record, outcomes map[int64]txn.Outcome) error {
	for _, c := range r.Configured {
		if _, isQueue := c.Configs[properties.ShareKeep]; isQueue && !m.Store.HasShares() {
			m.Logger.Warn("restore: the backup lacks the queue's state; delete the queue to use it again", "group", c.Name)
		}
	}
	var holds []storetype.ShareHold
	for _, h := range r.Holds {
		o, owner := outcomes[h.ProducerID], queue.Owner{Epoch: h.ProducerEpoch}
		if !o.Commit || !owner.EndedBy(o.Producer.Epoch) || !slices.Contains(o.Partitions, base.TopicPartition{Topic: h.Topic, Partition: h.Partition}) {
			continue
		}
		p, err := m.Store.Partition(h.PartitionID)
		if err != nil {
			return engine.WithTopic(h.Topic, fmt.Errorf("partition %d: %w", h.Partition, err))
		}
		holds = append(holds, p.Share(string(h.Group)).Hold(h.ID))
	}
	if len(holds) == 0 {
		return nil
	}
	return m.Store.CommitHolds(&storetype.Append{Holds: holds})
}
