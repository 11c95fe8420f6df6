package txn

import (
	"maps"
	"slices"
)

// Survey is what the records of __transaction_state say, for who has them and no Coordinator. All of a
// partition are added in their order.
type Survey struct {
	ids     map[string]*value
	highest int64
}

// Add takes a record. Its error is a *CorruptError.
func (s *Survey) Add(key, val []byte) error {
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
	s.highest = max(s.highest, r.value.producer.ID, r.value.next)
	return nil
}

// HighestProducerID returns it, 0 for none.
func (s *Survey) HighestProducerID() int64 { return s.highest }

// Outcome is what was decided of a transaction.
type Outcome struct {
	Producer   Producer // of the markers
	Commit     bool
	Partitions []TopicPartition // which get a marker
}

// Outcomes returns, by producer id, those of the transactions whose markers may not all be there.
func (s *Survey) Outcomes() map[int64]Outcome {
	all := make(map[int64]Outcome)
	for _, v := range s.ids {
		if v.state.preparing() {
			all[v.producer.ID] = Outcome{v.producer, v.state.committing(), v.partitions}
		}
	}
	return all
}

// Abandoned returns the records by which the ids are forgotten that have an open transaction. Who goes on with
// it is refused, and begins anew.
func (s *Survey) Abandoned() (records []KV) {
	for _, id := range slices.Sorted(maps.Keys(s.ids)) {
		if s.ids[id].state == StateOngoing {
			records = append(records, (&record{id: id}).kv())
		}
	}
	return records
}

// Commits reports whether a record of __transaction_state says that a transaction is committed, or was and has
// its markers now. The error is a *CorruptError.
func Commits(key, val []byte) (bool, error) {
	r, err := decodeRecord(key, val)
	return r != nil && r.value != nil && r.value.state.committing(), err
}
