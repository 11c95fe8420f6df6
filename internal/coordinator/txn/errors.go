package txn

import (
	"errors"
	"fmt"
)

// What a call can fail with, to branch on with errors.Is. The name of Kafka's error code is the
// text's first word, so that a listener finds its number. The struct errors of this package carry
// the facts and unwrap to one of these.
var (
	// ErrClosed says that the Coordinator was closed.
	ErrClosed = errors.New("transaction coordinator is closed")
	// ErrNotCoordinator says that this node does not coordinate the transactional id, or no longer:
	// find the coordinator and ask there. A log provider returns it (wrapped) for a partition that
	// this node does not lead.
	ErrNotCoordinator = errors.New("NOT_COORDINATOR: this node does not coordinate the transactional id")
	// ErrNotAvailable says that the id's partition could not be read or written, or that there was no
	// new producer id. Whether a write took effect is unknown; the coordinator reads its partition
	// anew before it answers again. Retry.
	ErrNotAvailable = errors.New("COORDINATOR_NOT_AVAILABLE: the state of the transactional id cannot be read or written")
	// ErrConcurrent says that the last transaction of the id is still ending. Retry.
	ErrConcurrent = errors.New("CONCURRENT_TRANSACTIONS: the last transaction of the id is still ending, try again")
	// ErrProducerFenced says that the id has another epoch: a newer producer has it, or the
	// transaction timed out. Below EndTxn 2, AddPartitionsToTxn 2, AddOffsetsToTxn 2 and InitProducerId 4
	// clients know it as INVALID_PRODUCER_EPOCH.
	ErrProducerFenced = errors.New("PRODUCER_FENCED: the transactional id has another epoch")
	// ErrIDMapping says that the transactional id has another producer id, or is not known.
	ErrIDMapping = errors.New("INVALID_PRODUCER_ID_MAPPING: the transactional id does not have this producer id")
	// ErrState says that what was asked for does not fit the state: to commit what was aborted, or
	// what was never begun.
	ErrState = errors.New("INVALID_TXN_STATE: the transaction is in another state")
	// ErrTimeout says that a timeout is not positive or above transaction.max.timeout.ms.
	ErrTimeout = errors.New("INVALID_TRANSACTION_TIMEOUT: the timeout is out of bounds")
	// ErrNotFound says that there is no such transactional id.
	ErrNotFound = errors.New("TRANSACTIONAL_ID_NOT_FOUND: no such transactional id")
	// ErrLimit says that there are too many transactional ids, or partitions in a transaction.
	ErrLimit = errors.New("POLICY_VIOLATION: a limit of transactions is reached")
	// ErrPattern says that the regular expression to list by cannot be compiled.
	ErrPattern = errors.New("INVALID_REGULAR_EXPRESSION: the regular expression cannot be used")
	// ErrInvalidRequest says that a field of the request breaks a rule.
	ErrInvalidRequest = errors.New("INVALID_REQUEST: a field breaks a rule")
	// ErrLate says that a request may have been sent before another one that was carried out. It
	// changed nothing, and succeeds with a newer Arrival if its client still waits for it.
	ErrLate = errors.New("the request may have been sent before one that was carried out")
	// ErrCorrupt says that a record of __transaction_state cannot be decoded.
	ErrCorrupt = errors.New("corrupt transaction record")
)

// TransactionError is a refusal that concerns one transactional id. It unwraps to ErrConcurrent,
// ErrProducerFenced, ErrIDMapping, ErrState, ErrTimeout, ErrNotFound, ErrLimit or ErrLate.
type TransactionError struct {
	TransactionalID string
	// Producer is the request's, if it named one.
	Producer *Producer
	// State is the transaction's; StateDead if the id is not known.
	State State
	// Current is who has the id, unless State is StateDead.
	Current Producer
	// Detail says more: the limit, the timeout.
	Detail string
	// Err is the sentinel.
	Err error
}

func (e *TransactionError) Error() string {
	s := fmt.Sprintf("transactional id %q", e.TransactionalID)
	if e.Producer != nil {
		s += fmt.Sprintf(", producer id %d, epoch %d", e.Producer.ID, e.Producer.Epoch)
	}
	if e.State != StateDead {
		s += fmt.Sprintf(" (it is %v, of producer id %d, epoch %d)", e.State, e.Current.ID, e.Current.Epoch)
	}
	s += ": " + e.Err.Error()
	if e.Detail != "" {
		s += ": " + e.Detail
	}
	return s
}

func (e *TransactionError) Unwrap() error { return e.Err }

// RequestError names the field of a request that breaks a rule. It unwraps to ErrInvalidRequest.
type RequestError struct {
	// Field is the field's name in the request's struct, Rule what it has to be.
	Field, Rule string
}

func (e *RequestError) Error() string {
	return fmt.Sprintf("%v: %s must be %s", ErrInvalidRequest, e.Field, e.Rule)
}

func (e *RequestError) Unwrap() error { return ErrInvalidRequest }

// CorruptError names a record of __transaction_state that cannot be decoded. It unwraps to
// ErrCorrupt.
type CorruptError struct {
	// Key is the beginning of the record's key.
	Key []byte
	// What says which part is wrong, and how.
	What string
}

func (e *CorruptError) Error() string {
	return fmt.Sprintf("%v: key %x: %s", ErrCorrupt, e.Key, e.What)
}

func (e *CorruptError) Unwrap() error { return ErrCorrupt }
