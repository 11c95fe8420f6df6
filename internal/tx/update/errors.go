package update

import (
	"errors"
	"fmt"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
)

// Errors that this package shares with the root package.
var (
	ErrNestedUpdate = errors.New("leat: a nested Update changes a row that the outer transaction has read")
	ErrTxDone       = errors.New("leat: Tx used after its function returned")
	ErrConcurrentTx = errors.New("leat: concurrent use of Tx; use it from one goroutine at a time")
	ErrLockLost     = errors.New("leat: job is no longer held by its worker")
	ErrReadOnlyTx   = errors.New("leat: transaction is read-only; use Log.Update to write")
	ErrConflict     = errors.New("leat: offset is not the expected one")
)

// ContentionError and ConflictError mirror the root package's errors of the same names.
type (
	ContentionError struct {
		Tables   []string
		Attempts int
		Err      error
	}
	ConflictError struct {
		Topic            string
		Partition        int32
		Key              []byte
		Expected, Actual base.Offset
	}
)

func (e *ContentionError) Error() string {
	tables, attempts := make([]string, len(e.Tables)), "1 attempt"
	for i, name := range e.Tables {
		tables[i] = "table " + strconv.Quote(name)
	}
	if e.Attempts != 1 {
		attempts = strconv.Itoa(e.Attempts) + " attempts"
	}
	return fmt.Sprintf("leat: %s conflicted on rows that other transactions changed or locked (%s): %v", attempts, strings.Join(tables, ", "), e.Err)
}

func (e *ContentionError) Unwrap() error      { return e.Err }
func (e *ContentionError) As(target any) bool { return base.AsPublic(e, target) }

func (e *ConflictError) Error() string {
	if e.Key != nil {
		return fmt.Sprintf("leat: table %q key %q is at offset %d, expected %d", e.Topic, e.Key, e.Actual, e.Expected)
	}
	return fmt.Sprintf("leat: topic %q partition %d is at offset %d, expected %d", e.Topic, e.Partition, e.Actual, e.Expected)
}

func (e *ConflictError) Unwrap() error      { return ErrConflict }
func (e *ConflictError) As(target any) bool { return base.AsPublic(e, target) }

// IsOutage reports whether err means that the Log is unavailable for now.
func (r *Runner) IsOutage(err error) bool {
	return r.IsLeaderError(err) || errors.Is(err, engine.ErrNotEnoughReplicas) || errors.Is(err, engine.ErrNoQuorum) || errors.Is(err, storetype.ErrDiskFull) ||
		errors.Is(err, engine.ErrOutcomeUnknown) || errors.Is(err, coordinator.ErrNotAvailable) || errors.Is(err, engine.ErrUnavailable) ||
		errors.Is(err, table.ErrAggregateBehind)
}
