package txn

import (
	"maps"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// Replayer builds transaction state from the records of __transaction_state without a Coordinator.
// Add all records of a partition in log order.
type Replayer struct {
	ids     map[string]*value
	highest int64
}

// Add applies a record. It fails with a *CorruptError.
func (s *Replayer) Add(key, val []byte) error {
	r, err := decodeRecord(key, val)
	if err != nil || r == nil {
		return err
	}
	if s.ids == nil {
		s.ids = make(map[string]*value)
	}
	if r.value == nil {
		delete(s.ids, r.id)
		return nil
	}
	s.ids[r.id] = r.value
	s.highest = max(s.highest, recordbatch.AllocatedProducerID(r.value.producer.ID), recordbatch.AllocatedProducerID(r.value.next))
	return nil
}

// HighestProducerID returns the highest allocated producer id seen, or 0.
func (s *Replayer) HighestProducerID() int64 { return s.highest }

// Outcome is the decided outcome of a transaction.
type Outcome struct {
	Producer   Producer // producer id and epoch of the markers
	Commit     bool
	Partitions []base.TopicPartition // the partitions that get a marker
}

// Outcomes returns, by producer id, the outcomes of decided transactions whose markers may be
// incomplete.
func (s *Replayer) Outcomes() map[int64]Outcome {
	all := make(map[int64]Outcome)
	for _, v := range s.ids {
		if v.state.preparing() {
			all[v.producer.ID] = Outcome{v.producer, v.state.committing(), v.partitions}
		}
	}
	return all
}

// Unfinished returns the partitions of the transactions that are open or may lack markers.
func (s *Replayer) Unfinished() (partitions []base.TopicPartition) {
	for _, v := range s.ids {
		if v.state == StateOngoing || v.state.preparing() {
			partitions = append(partitions, v.partitions...)
		}
	}
	return partitions
}

// Tombstones returns tombstones for all transactional ids. Their producers are then rejected and
// must start over.
func (s *Replayer) Tombstones() (records []KV) {
	for _, id := range slices.Sorted(maps.Keys(s.ids)) {
		records = append(records, (&record{id: id}).kv())
	}
	return records
}

// Commits reports whether a record of __transaction_state has the state PrepareCommit or
// CompleteCommit. It fails with a *CorruptError.
func Commits(key, val []byte) (bool, error) {
	r, err := decodeRecord(key, val)
	return r != nil && r.value != nil && r.value.state.committing(), err
}
