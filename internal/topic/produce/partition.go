package produce

import (
	"context"
	"fmt"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
)

// partitionLocked calls a custom partitioner. It passes a producer-owned copy of the record, so that
// the caller's record does not escape to the heap. A panic becomes an error, so that the record's
// buffer reservation is released.
func (p *Producer) partitionLocked(r *engine.Record, n int32) (number int32, err error) {
	p.scratch = *r
	defer func() {
		p.scratch = engine.Record{}
		if v := recover(); v != nil {
			err = fmt.Errorf("leat: topic %q: the partitioner panicked: %v", r.Topic, v)
		}
	}()
	return p.Partitioner(&p.scratch, n), nil
}

// checkPlacementLocked rejects a record that a custom partitioner sends to the wrong partition of a table.
// A tombstone passes if it deletes a row that an earlier version stored there. It may release p.mu.
func (p *Producer) checkPlacementLocked(ctx context.Context, s *State, r *engine.Record, number int32) error {
	rule := recordbatch.Placement{Partition: number, Partitions: int32(len(s.Parts))}.Violation(r.Key)
	if rule == "" {
		return nil
	}
	if r.Value == nil {
		p.mu.Unlock()
		_, exists, err := s.Parts[number].Row(ctx, r.Key)
		p.mu.Lock()
		if p.closed {
			return engine.ErrClosed
		}
		if err != nil {
			return p.Host.Error(r.Topic, number, err)
		}
		if exists {
			return nil
		}
	}
	return &InvalidRecordError{Topic: r.Topic, Rule: rule}
}
