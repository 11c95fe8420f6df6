package txn

import "fmt"

// State is the state of a transactional id. The values match those in Kafka's records.
type State int8

// The states of a transactional id.
const (
	// StateEmpty means that a producer owns the id but has not begun a transaction.
	StateEmpty State = iota
	// StateOngoing means that a transaction is open.
	StateOngoing
	// StatePrepareCommit and StatePrepareAbort mean that the outcome is decided and the markers are
	// being written.
	StatePrepareCommit
	StatePrepareAbort
	// StateCompleteCommit and StateCompleteAbort mean that the last transaction has ended and all
	// of its markers are written.
	StateCompleteCommit
	StateCompleteAbort
	// StateDead means that the id does not exist.
	StateDead
	// StatePrepareEpochFence is a transient state that Kafka never writes.
	StatePrepareEpochFence
)

var stateNames = [...]string{"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort",
	"Dead", "PrepareEpochFence"}

// String returns Kafka's name for the state.
func (s State) String() string {
	if s >= 0 && int(s) < len(stateNames) {
		return stateNames[s]
	}
	return fmt.Sprintf("State(%d)", int8(s))
}

// preparing reports whether the outcome is decided but markers may still be missing.
func (s State) preparing() bool { return s == StatePrepareCommit || s == StatePrepareAbort }

// committing reports whether the outcome is commit.
func (s State) committing() bool { return s == StatePrepareCommit || s == StateCompleteCommit }
