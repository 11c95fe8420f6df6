package standalone

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// TransactionLog implements engine.TransactionBackend.
func (e *Engine) TransactionLog(_ context.Context, number int32) (txn.Log, error) {
	r, err := e.replica(engine.TransactionsTopic, number)
	if err != nil {
		return nil, err
	}
	return &transactionLog{local.OffsetsLog{Stored: r, Clock: e.Clock}, e}, nil
}

// replica returns a partition by topic name and number.
func (e *Engine) replica(topic string, number int32) (*store.Partition, error) {
	e.mu.RLock()
	t := e.byName[topic]
	e.mu.RUnlock()
	if t == nil {
		return nil, engine.WithTopic(topic, engine.ErrUnknownTopic)
	}
	parts := t.parts()
	if number < 0 || int(number) >= len(parts) {
		return nil, engine.NoPartition(topic, len(parts), number)
	}
	return local.Open(parts[number])
}

// transactionLog is a partition of __transaction_state. It ends a transaction in a single commit.
type transactionLog struct {
	local.OffsetsLog
	e *Engine
}

var _ txn.Log = (*transactionLog)(nil)

// Epoch implements txn.Log. The coordinator never changes.
func (o *transactionLog) Epoch() int32 { return 0 }

// Orphaned implements txn.Log. Only a timeout shows that a Kafka client has failed.
func (o *transactionLog) Orphaned(string, time.Duration) bool { return false }

// SeparateMarkers implements txn.Log.
func (o *transactionLog) SeparateMarkers([]base.TopicPartition) bool { return false }

// Replay implements txn.Log.
func (o *transactionLog) Replay(ctx context.Context, fn func(key, value []byte) error) error {
	return o.ReplayRecords(ctx, fn)
}

// Append implements txn.Log.
func (o *transactionLog) Append(ctx context.Context, records []txn.KV, placed func()) error {
	return o.Finish(ctx, records, nil, placed)
}

// WriteMarkers implements txn.Log.
func (o *transactionLog) WriteMarkers(ctx context.Context, m txn.Markers) error {
	return o.e.finish(nil, []txn.Markers{m}, nil)
}

// Finish implements txn.Log.
func (o *transactionLog) Finish(ctx context.Context, records []txn.KV, markers []txn.Markers, placed func()) error {
	batch, h, err := o.Encode(ctx, nil, records)
	if err != nil {
		return err
	}
	return o.e.finish(&storetype.Append{Batch: batch, Header: h, Partition: o.Stored}, markers, placed)
}

// WriteMarkers implements engine.TransactionBackend.
func (e *Engine) WriteMarkers(_ context.Context, list []txn.Markers) [][]error {
	results := make([][]error, len(list))
	for i, m := range list {
		results[i] = make([]error, len(m.Partitions))
		for k, p := range m.Partitions {
			one := m
			one.Partitions = []base.TopicPartition{p}
			results[i][k] = e.exists(kafkatype.TopicPartition(p))
			if results[i][k] == nil {
				results[i][k] = engine.MarkerError(e.finish(nil, []txn.Markers{one}, nil))
			}
		}
	}
	return results
}

// TransactionCoordinatorOf implements engine.TransactionBackend.
func (e *Engine) TransactionCoordinatorOf(context.Context, string) (int32, error) { return nodeID, nil }

// Admit implements engine.TransactionBackend.
func (e *Engine) Admit(ctx context.Context, req *txn.AddRequest, here func(context.Context, *txn.AddRequest) error) error {
	return here(ctx, req)
}

// marker is a transaction marker to be appended to a partition.
type marker struct {
	storetype.Append
	in     base.TopicPartition
	ending *txn.Markers
}

// finish stores the coordinator's record, if any, and the markers of the ending transactions in one
// commit. It then notifies the group coordinator of the markers in __consumer_offsets.
func (e *Engine) finish(record *storetype.Append, ending []txn.Markers, placed func()) error {
	var list []*storetype.Append
	if record != nil {
		list = append(list, record)
	}
	var markers []*marker
	now := e.Clock.Now().UnixMilli()
	for i := range ending {
		for _, p := range ending[i].Partitions {
			m, err := e.marker(&ending[i], p, now)
			if errors.Is(err, engine.ErrUnknownTopic) || errors.Is(err, engine.ErrUnknownPartition) || errors.Is(err, engine.ErrTopicDeleted) {
				continue // the transaction's records were deleted, even if the topic is recreated
			}
			if err != nil {
				return err
			}
			markers, list = append(markers, m), append(list, &m.Append)
		}
	}
	if err := e.Store.Append(list, storetype.AppendHooks{Applied: placed}); err != nil {
		return err
	}
	if record != nil && record.Err != nil {
		return record.Err
	}
	var rejected []error
	groups := e.host.ExistingCoordinator()
	for _, m := range markers {
		switch {
		case m.Err == nil && m.in.Topic == engine.OffsetsTopic && groups != nil:
			groups.EndTransaction(m.in.Partition, m.ending.Producer.ID, m.ending.Commit, m.BaseOffset)
		case m.Err != nil && !errors.Is(m.Err, storetype.ErrPartitionDropped) && !errors.Is(m.Err, storetype.ErrTransactionEnded):
			rejected = append(rejected, fmt.Errorf("writing transaction marker to partition %d of topic %q: %w", m.in.Partition, m.in.Topic, m.Err))
		}
	}
	err := errors.Join(rejected...)
	if err != nil && record != nil { // the record is stored, so the marker would never be retried
		e.Logger.Error("transaction ended without markers in some partitions; read_committed consumers block there until an "+
			"administrator ends it", "err", err)
		return nil
	}
	return err
}

func (e *Engine) marker(ending *txn.Markers, p base.TopicPartition, now int64) (*marker, error) {
	r, err := e.replica(p.Topic, p.Partition)
	if err != nil {
		return nil, err
	}
	m := &marker{in: p, ending: ending}
	m.Partition = r
	_, m.Ended = r.Transaction(ending.Producer.ID)
	m.NewEpoch = ending.TV2
	m.Batch = recordbatch.BuildMarker(recordbatch.Marker{Commit: ending.Commit, CoordinatorEpoch: ending.CoordinatorEpoch},
		ending.Producer.ID, ending.Producer.Epoch, now)
	m.Header, err = recordbatch.ParseHeader(m.Batch)
	m.Epoch = e.epoch
	return m, err
}
