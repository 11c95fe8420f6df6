package engine

// ReadTx is a read-only transaction, which takes one or more attempts. It writes nothing and takes no
// locks. It is not safe for concurrent use.
type ReadTx interface {
	// Begin starts an attempt. The caller must close the rows, after Validate.
	Begin() (Rows, error)
	// Validate returns nil if what the attempt has read was the committed state at one point in time
	// since the ReadTx started. Otherwise it returns storetype.ErrRowChanged, or the reason why it cannot tell.
	Validate() error
	// End is called after the last attempt.
	End()
}

// Waiter is how ReadTx.Begin waits for other transactions.
type Waiter interface {
	// TakeTurn pauses the updates of the rows that earlier attempts have read, until release is called.
	TakeTurn() (release func(), err error)
	// AwaitRetry is like Committer.AwaitRetry.
	AwaitRetry(tries int) error
}
