package txn

import "fmt"

// State is that of a transactional id. The numbers are Kafka's, as in its records.
type State int8

// The states of a transactional id.
const (
	// StateEmpty: a producer has the id and has begun nothing.
	StateEmpty State = iota
	// StateOngoing: a transaction is open.
	StateOngoing
	// StatePrepareCommit and StatePrepareAbort: the outcome is decided, the markers are being written.
	StatePrepareCommit
	StatePrepareAbort
	// StateCompleteCommit and StateCompleteAbort: the last transaction has ended, all markers are there.
	StateCompleteCommit
	StateCompleteAbort
	// StateDead: there is no such id.
	StateDead
	// StatePrepareEpochFence is one that Kafka passes through, but never writes.
	StatePrepareEpochFence
)

var stateNames = [...]string{"Empty", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort",
	"Dead", "PrepareEpochFence"}

// String is Kafka's name of the state.
func (s State) String() string {
	if s >= 0 && int(s) < len(stateNames) {
		return stateNames[s]
	}
	return fmt.Sprintf("State(%d)", int8(s))
}

// preparing reports whether the outcome is decided, and the markers may not be there.
func (s State) preparing() bool { return s == StatePrepareCommit || s == StatePrepareAbort }

// committing reports whether the outcome is, or was, to commit.
func (s State) committing() bool { return s == StatePrepareCommit || s == StateCompleteCommit }
