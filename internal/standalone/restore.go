package standalone

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/properties"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/raftmeta"
)

// Restore converts the store to a standalone Log if it holds a backup. It must be the first step of
// opening a Log, and runs again after a crash. If rows is set, table rows are built now instead of
// on first use, as converting the directory to a cluster node requires.
func Restore(ctx context.Context, host engine.SettingsHost, m engine.Machine, rows bool) error {
	if err := restoreRecord(ctx, host, m, rows); err != nil {
		return err
	}
	return restoreDefaults(host, m)
}

// restoreRecord creates the topics and configs that the store's backup.Record lists.
func restoreRecord(ctx context.Context, host engine.SettingsHost, m engine.Machine, rows bool) error {
	r, err := backup.Load(m.Store)
	if err != nil || r == nil {
		return err
	}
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
	outcomes, producers, err := abandonTransactions(ctx, m, r)
	if err != nil {
		return err
	}
	if err := endTransactions(m, r, outcomes); err != nil {
		return err
	}
	if err := restoreQueues(m, r, outcomes); err != nil {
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
		producers := max(r.HighestProducerID, producers) + 1
		return errors.Join(
			tx.Set(engine.NextPartitionIDSetting, binary.BigEndian.AppendUint64(nil, uint64(r.NextPartition))),
			tx.Set(producerIDsSetting, binary.BigEndian.AppendUint64(nil, uint64(producers))),
			tx.Set(leaderEpochSetting, binary.BigEndian.AppendUint64(nil, uint64(r.LeaderEpoch+1))),
			tx.Delete(backup.Setting),
		)
	})
}

// abandonBatchSize is the number of transactional id tombstones per batch.
const abandonBatchSize = 1000

// abandonTransactions deletes the transactional ids that had an open transaction. The backup may
// lack some of its records, so no producer may continue it. It returns the outcomes of decided
// transactions and the highest producer id that the coordinator knows.
func abandonTransactions(ctx context.Context, m engine.Machine, r *backup.Record) (outcomes map[int64]txn.Outcome, producers int64, err error) {
	outcomes = make(map[int64]txn.Outcome)
	i := slices.IndexFunc(r.Topics, func(t *backup.RecordTopic) bool { return t.Name == engine.TransactionsTopic })
	if i < 0 {
		return outcomes, 0, nil
	}
	for number, id := range r.Topics[i].PartitionIDs {
		known := new(txn.Replayer)
		p, err := m.Store.Partition(id)
		if err == nil {
			log := engine.OffsetsLog{Stored: p, Clock: m.Clock}
			err = log.ReplayRecords(ctx, known.Add)
			for records := range slices.Chunk(known.OpenTombstones(), abandonBatchSize) {
				if err != nil {
					break
				}
				a := &store.Append{Partition: p}
				if a.Batch, a.Header, err = log.Encode(ctx, nil, records); err == nil {
					err = appendAll(m, a)
				}
			}
		}
		if err != nil {
			return nil, 0, engine.WithTopic(engine.TransactionsTopic, fmt.Errorf("partition %d: %w", number, err))
		}
		maps.Copy(outcomes, known.Outcomes())
		producers = max(producers, known.HighestProducerID())
	}
	return outcomes, producers, nil
}

func appendAll(m engine.Machine, list ...*store.Append) error {
	err := m.Store.Append(list, store.AppendHooks{})
	for _, a := range list {
		err = errors.Join(err, a.Err)
	}
	return err
}

// endTransactions writes markers for the transactions that are open in the backup's partitions. It
// uses the decided outcome if there is one, and aborts otherwise.
func endTransactions(m engine.Machine, r *backup.Record, outcomes map[int64]txn.Outcome) error {
	now := m.Clock.Now().UnixMilli()
	for _, t := range r.Topics {
		for _, number := range t.Open {
			p, err := m.Store.Partition(t.PartitionIDs[number])
			if err != nil {
				return engine.WithTopic(t.Name, fmt.Errorf("partition %d: %w", number, err))
			}
			producers, err := p.Producers()
			if err != nil {
				return err
			}
			var markers []*store.Append
			for _, x := range producers {
				if x.TransactionStart < 0 {
					continue
				}
				is := txn.Outcome{Producer: txn.Producer{ID: x.ID, Epoch: x.Epoch}}
				if o, ok := outcomes[x.ID]; ok && slices.Contains(o.Partitions, base.TopicPartition{Topic: t.Name, Partition: number}) {
					is = o
				}
				a := &store.Append{Partition: p, Batch: recordbatch.BuildMarker(recordbatch.Marker{Commit: is.Commit}, x.ID, is.Producer.Epoch, now)}
				_, a.Ended = p.Transaction(x.ID)
				if a.Header, err = recordbatch.ParseHeader(a.Batch); err != nil {
					return err
				}
				markers = append(markers, a)
			}
			if len(markers) == 0 {
				continue
			}
			if err := appendAll(m, markers...); err != nil {
				return engine.WithTopic(t.Name, fmt.Errorf("partition %d: ending a transaction: %w", number, err))
			}
		}
	}
	return nil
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
