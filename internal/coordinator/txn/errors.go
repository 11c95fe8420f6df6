package txn

import (
	"errors"
	"fmt"
)

// Sentinel errors, for use with errors.Is. Where Kafka has an error code, the message starts with
// its name, so that a listener can find its number. The package's error types carry the details and
// unwrap to these sentinels.
var (
	// ErrClosed means that the Coordinator is closed.
	ErrClosed = errors.New("transaction coordinator is closed")
	// ErrNotCoordinator means that this node does not, or no longer does, coordinate the
	// transactional id. Find the coordinator and retry there. Options.Logs returns it, wrapped, for
	// a partition that this node does not lead.
	ErrNotCoordinator = errors.New("NOT_COORDINATOR: this node does not coordinate the transactional id")
	// ErrNotAvailable means that the id's partition could not be read or written, or that no
	// producer id could be allocated. The outcome of a write is unknown. The coordinator reloads
	// the partition before it serves further requests. Retry.
	ErrNotAvailable = errors.New("COORDINATOR_NOT_AVAILABLE: the state of the transactional id cannot be read or written")
	// ErrConcurrent means that the previous transaction is still ending. Retry.
	ErrConcurrent = errors.New("CONCURRENT_TRANSACTIONS: the previous transaction is still ending; retry")
	// ErrProducerFenced means that the producer epoch is not current: a newer producer owns the id,
	// or the transaction timed out. Clients get INVALID_PRODUCER_EPOCH instead before EndTxn v2,
	// AddPartitionsToTxn v2, AddOffsetsToTxn v2 and InitProducerId v4.
	ErrProducerFenced = errors.New("PRODUCER_FENCED: the producer epoch does not match")
	// ErrIDMapping means that the transactional id is unknown or has a different producer id.
	ErrIDMapping = errors.New("INVALID_PRODUCER_ID_MAPPING: the producer id does not match the transactional id")
	// ErrState means that the operation is invalid in the current state, such as committing a
	// transaction that was aborted or never begun.
	ErrState = errors.New("INVALID_TXN_STATE: the operation is invalid in the transaction's current state")
	// ErrTimeout means that a transaction timeout is not positive or exceeds
	// transaction.max.timeout.ms.
	ErrTimeout = errors.New("INVALID_TRANSACTION_TIMEOUT: the timeout is out of range")
	// ErrNotFound means that the transactional id does not exist.
	ErrNotFound = errors.New("TRANSACTIONAL_ID_NOT_FOUND: no such transactional id")
	// ErrLimit means that there are too many transactional ids, or too many partitions in a
	// transaction.
	ErrLimit = errors.New("POLICY_VIOLATION: transaction limit reached")
	// ErrPattern means that ListFilter.Pattern does not compile.
	ErrPattern = errors.New("INVALID_REGULAR_EXPRESSION: invalid regular expression")
	// ErrInvalidRequest means that a request field is invalid.
	ErrInvalidRequest = errors.New("INVALID_REQUEST: invalid field")
	// ErrLate means that a request may have been sent before another request that has already been
	// applied. The late request changed nothing. If its client is still waiting, it succeeds when
	// resubmitted with a newer Arrival.
	ErrLate = errors.New("the request may be older than one already applied")
	// ErrCorrupt means that a record in __transaction_state cannot be decoded.
	ErrCorrupt = errors.New("corrupt transaction record")
)

// TransactionError is an error about one transactional id. It unwraps to ErrConcurrent,
// ErrProducerFenced, ErrIDMapping, ErrState, ErrTimeout, ErrNotFound, ErrLimit or ErrLate.
type TransactionError struct {
	TransactionalID string
	// Producer is the request's producer, if any.
	Producer *Producer
	// State is the transaction's state, or StateDead if the id is unknown.
	State State
	// Current is the owner of the id, unless State is StateDead.
	Current Producer
	// Detail adds context, such as the limit or the timeout.
	Detail string
	// Err is the sentinel error.
	Err error
}

func (e *TransactionError) Error() string {
	s := fmt.Sprintf("transactional id %q", e.TransactionalID)
	if e.Producer != nil {
		s += fmt.Sprintf(", producer id %d, epoch %d", e.Producer.ID, e.Producer.Epoch)
	}
	if e.State != StateDead {
		s += fmt.Sprintf(" (state %v, current producer id %d, epoch %d)", e.State, e.Current.ID, e.Current.Epoch)
	}
	s += ": " + e.Err.Error()
	if e.Detail != "" {
		s += ": " + e.Detail
	}
	return s
}

func (e *TransactionError) Unwrap() error { return e.Err }

// RequestError identifies an invalid request field. It unwraps to ErrInvalidRequest.
type RequestError struct {
	// Field is the name of the struct field, and Rule the constraint that it violates.
	Field, Rule string
}

func (e *RequestError) Error() string {
	return fmt.Sprintf("%v: %s must be %s", ErrInvalidRequest, e.Field, e.Rule)
}

func (e *RequestError) Unwrap() error { return ErrInvalidRequest }

// CorruptError identifies a record in __transaction_state that cannot be decoded. It unwraps to
// ErrCorrupt.
type CorruptError struct {
	// Key is a prefix of the record's key.
	Key []byte
	// Detail describes which part is corrupt, and how.
	Detail string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%v: key %x: %s", ErrCorrupt, e.Key, e.Detail)
}

func (e *CorruptError) Unwrap() error { return ErrCorrupt }
