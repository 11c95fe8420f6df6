package consume

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// The root package documents these errors.
var (
	ErrNotAssigned    = errors.New("leat: partition is not assigned to the consumer")
	ErrConcurrentPoll = errors.New("leat: consumer is being polled by another goroutine")
)

// ErrInterrupted is returned by a poll that Interrupt has ended.
var ErrInterrupted = errors.New("leat: poll was interrupted")

// NotAssigned returns ErrNotAssigned with the name of a partition.
func NotAssigned(tp base.TopicPartition) error {
	return fmt.Errorf("%w: %s/%d", ErrNotAssigned, tp.Topic, tp.Partition)
}

// GapError is the error of Options.RejectGaps.
type GapError struct {
	base.TopicPartition
	From base.Offset
}

func (e *GapError) Error() string {
	return fmt.Sprintf("topic %q partition %d: compaction or a salvage has removed records after offset %d", e.Topic, e.Partition, e.From)
}

// CorruptRecordsError mirrors the root package's type, which documents it.
type CorruptRecordsError struct {
	Topic     string
	Partition int32
	Offset    base.Offset
	Next      base.Offset
	Err       error
}

func (e *CorruptRecordsError) Error() string {
	return fmt.Sprintf("topic %q partition %d: offsets [%d, %d) are unreadable; seek to %d to skip them: %v",
		e.Topic, e.Partition, e.Offset, e.Next, e.Next, e.Err)
}

// Unwrap returns storetype.ErrCorrupt and the cause.
func (e *CorruptRecordsError) Unwrap() []error { return []error{storetype.ErrCorrupt, e.Err} }

// As converts e to the root package's type.
func (e *CorruptRecordsError) As(target any) bool { return base.AsPublic(e, target) }
