package produce

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
)

// Errors that this package shares with the root package.
var (
	ErrBufferFull      = errors.New("leat: producer buffer is full; retry after records have been acknowledged, or increase WithBufferBytes")
	ErrDeliveryTimeout = errors.New("leat: delivery timed out")
	ErrRecordTooLarge  = errors.New("leat: record is too large")
	ErrInvalidRecord   = engine.ErrInvalidRecord
)

// RecordTooLargeError, InvalidRecordError and TxTooLargeError are converted to the root package's
// errors of the same names.
type (
	RecordTooLargeError struct {
		Topic        string
		Bytes, Limit int
		Setting      string
	}
	InvalidRecordError = engine.InvalidRecordError
	TxTooLargeError    struct {
		Topic        string
		Partition    int32
		Bytes, Limit int
		Records      int
	}
)

func (e *RecordTooLargeError) Error() string {
	return fmt.Sprintf("%v: topic %q: %d bytes with its batch header, %s allows %d", ErrRecordTooLarge, e.Topic, e.Bytes, e.Setting, e.Limit)
}

// As makes errors.As find the public error.
func (e *RecordTooLargeError) As(target any) bool { return base.AsPublic(e, target) }

// Is makes errors.Is match ErrRecordTooLarge.
func (e *RecordTooLargeError) Is(target error) bool { return target == ErrRecordTooLarge }

func (e *TxTooLargeError) Error() string {
	if e.Records > 0 {
		return fmt.Sprintf("leat: transaction exceeds the limit of %d records: split it into smaller transactions", e.Records-1)
	}
	if e.Topic == "" {
		return fmt.Sprintf("leat: transaction exceeds the limit of %d bytes (it has %d): split it into smaller transactions", e.Limit, e.Bytes)
	}
	return fmt.Sprintf("leat: a transaction writes one batch per partition, and its batch for topic %q partition %d has %d "+
		"bytes, but the topic's max.message.bytes allows %d: split the transaction or raise the limit",
		e.Topic, e.Partition, e.Bytes, e.Limit)
}

// As makes errors.As find the public error.
func (e *TxTooLargeError) As(target any) bool { return base.AsPublic(e, target) }

// IsTooLarge reports whether err is due to the size of a record or a transaction.
func IsTooLarge(err error) bool {
	return errors.Is(err, ErrRecordTooLarge) || errors.As(err, new(*TxTooLargeError))
}
