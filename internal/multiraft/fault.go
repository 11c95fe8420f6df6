package multiraft

import (
	"sync"

	"github.com/leatlog/leat/internal/engine/storetype"
)

// fault records the failure of a Node. A failure is permanent and hidden from dragonboat:
// goroutines that cannot continue block until the Node is closed.
type fault struct {
	seal func() // disconnects the node from its peers

	once     sync.Once
	failed   chan struct{} // closed by fail
	cause    error         // set before failed is closed
	released chan struct{} // closed by release
	release1 sync.Once
}

func newFault(seal func()) *fault {
	return &fault{seal: seal, failed: make(chan struct{}), released: make(chan struct{})}
}

// fail fails the node. A caller that hides an error from dragonboat must call fail first.
func (f *fault) fail(cause error) {
	f.once.Do(func() {
		f.seal()
		f.cause = &failedError{cause}
		close(f.failed)
	})
}

// err returns the cause of the failure, or nil.
func (f *fault) err() error {
	select {
	case <-f.failed:
		return f.cause
	default:
		return nil
	}
}

// wait blocks until the Node is closing.
func (f *fault) wait() { <-f.released }

// release unblocks wait.
func (f *fault) release() { f.release1.Do(func() { close(f.released) }) }

// failedError matches storetype.ErrFailed regardless of its cause.
type failedError struct{ cause error }

func (e *failedError) Error() string { return "replication stopped: " + e.cause.Error() }

// Unwrap returns storetype.ErrFailed and the cause.
func (e *failedError) Unwrap() []error { return []error{storetype.ErrFailed, e.cause} }
