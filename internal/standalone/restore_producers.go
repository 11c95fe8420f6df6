package standalone

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// producerIDsSkipped is the least number of producer ids that a restore leaves to the backup's source.
const producerIDsSkipped = 1 << 32

// producerIDsSpread bounds the random number of further ids that it skips.
const producerIDsSpread = 1 << 38

// skipProducerIDs continues the producer ids far above the highest one in the backup. The source may
// have issued more since, and if two producers share an id, the batches of one are dropped as
// duplicates of the other's. The clock separates two restores of the same backup, and a random
// distance does so if the clock is wrong, or an earlier restore has taken the ids ahead of it.
func skipProducerIDs(tx *store.Tx, m local.Machine, highest int64) error {
	next := max(highest+1, highest+producerIDsSkipped, m.Clock.Now().UnixMicro()) // the second term can overflow
	next = max(next, next+rand.Int64N(producerIDsSpread))
	return tx.Set(producerIDsSetting, binary.BigEndian.AppendUint64(nil, uint64(next)))
}

// AbandonTransactions ends every open transaction of a closed Log and deletes all transactional ids, as a restore does.
// It is for a Log that has lost records in the partitions of __transaction_state that are listed in incomplete.
func AbandonTransactions(ctx context.Context, m local.Machine, incomplete []int32) error {
	topics, _, err := ReadCatalog(m.Store)
	if err != nil {
		return err
	}
	// The coordinator may have forgotten a transaction, so any partition may have an open one.
	var r backup.Record
	for _, t := range topics {
		all := &backup.RecordTopic{Name: t.Name, PartitionIDs: t.PartitionIDs}
		for number := range t.PartitionIDs {
			all.Open = append(all.Open, int32(number))
		}
		r.Topics = append(r.Topics, all)
	}
	_, err = abandonTransactions(ctx, m, &r, incomplete)
	return err
}

// abandonTransactions ends the backup's unfinished transactions, and then deletes all transactional
// ids. A producer that survives the source may be in a transaction of which the backup lacks records,
// or even the beginning, so no producer may continue. It returns the highest producer id that the
// coordinator knows.
//
// The decisions in the incomplete partitions do not count. The last surviving record of an id may decide
// to commit one transaction, while the transaction that is open now began in a lost record.
func abandonTransactions(ctx context.Context, m local.Machine, r *backup.Record, incomplete []int32) (producers int64, err error) {
	ids := partitionIDs(r, engine.TransactionsTopic)
	failed := func(number int, err error) error {
		return engine.WithTopic(engine.TransactionsTopic, fmt.Errorf("partition %d: %w", number, err))
	}
	logs, known := make([]local.OffsetsLog, len(ids)), make([]txn.Replayer, len(ids))
	unfinished, outcomes := make(map[string][]int32), make(map[int64]txn.Outcome)
	for number, id := range ids {
		p, err := m.Store.Partition(id)
		if err != nil {
			return 0, failed(number, err)
		}
		logs[number] = local.OffsetsLog{Stored: p, Clock: m.Clock}
		if err := logs[number].ReplayRecords(ctx, known[number].Add); err != nil {
			return 0, failed(number, err)
		}
		for _, p := range known[number].Unfinished() {
			unfinished[p.Topic] = append(unfinished[p.Topic], p.Partition)
		}
		if !slices.Contains(incomplete, int32(number)) {
			maps.Copy(outcomes, known[number].Outcomes())
		}
		producers = max(producers, known[number].HighestProducerID())
	}
	if err := endTransactions(m, r, unfinished, outcomes); err != nil {
		return 0, err
	}
	if err := restoreQueues(m, r, outcomes); err != nil {
		return 0, err
	}
	// The ids go last, because a restore that is repeated after a crash needs their outcomes.
	for number, log := range logs {
		if err := appendRecords(ctx, m, log, known[number].Tombstones()); err != nil {
			return 0, failed(number, err)
		}
	}
	return producers, nil
}

// recordsPerBatch is the size of the batches of appendRecords.
const recordsPerBatch = 1000

// appendRecords appends to a coordinator's partition.
func appendRecords(ctx context.Context, m local.Machine, log local.OffsetsLog, all []coordinator.KV) (err error) {
	for records := range slices.Chunk(all, recordsPerBatch) {
		a := &storetype.Append{Partition: log.Stored}
		a.Batch, a.Header, err = log.Encode(ctx, nil, records)
		if err == nil {
			err = appendAll(m, a)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func appendAll(m local.Machine, list ...*storetype.Append) error {
	err := m.Store.Append(list, storetype.AppendHooks{})
	for _, a := range list {
		err = errors.Join(err, a.Err)
	}
	return err
}

// endTransactions writes markers for the transactions that are open in the partitions that the backup
// or the coordinator lists. It uses the decided outcome if there is one, and aborts otherwise.
func endTransactions(m local.Machine, r *backup.Record, unfinished map[string][]int32, outcomes map[int64]txn.Outcome) error {
	now := m.Clock.Now().UnixMilli()
	for _, t := range r.Topics {
		for _, number := range slices.Concat(t.Open, unfinished[t.Name]) {
			if int(number) >= len(t.PartitionIDs) {
				continue // of a deleted topic with the same name
			}
			p, err := m.Store.Partition(t.PartitionIDs[number])
			if err != nil {
				return engine.WithTopic(t.Name, fmt.Errorf("partition %d: %w", number, err))
			}
			producers, err := p.Producers()
			if err != nil {
				return err
			}
			var markers []*storetype.Append
			for _, x := range producers {
				if x.TransactionStart < 0 {
					continue
				}
				is := txn.Outcome{Producer: txn.Producer{ID: x.ID, Epoch: x.Epoch}}
				if o, ok := outcomes[x.ID]; ok && slices.Contains(o.Partitions, base.TopicPartition{Topic: t.Name, Partition: number}) {
					is = o
				}
				a := &storetype.Append{Partition: p, Batch: recordbatch.BuildMarker(recordbatch.Marker{Commit: is.Commit}, x.ID, is.Producer.Epoch, now)}
				_, a.Ended = p.Transaction(x.ID)
				a.Header, err = recordbatch.ParseHeader(a.Batch)
				if err != nil {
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
