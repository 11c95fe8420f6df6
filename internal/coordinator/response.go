package coordinator

// pendingResponse is the future response to a request that waits for other members: JoinGroup waits
// for the rest of the group, SyncGroup for the leader.
type pendingResponse[T any] struct {
	// done is closed by the partition's goroutine once value and err are set and the state they
	// report is durable. It stays open if the partition stops first.
	done  chan struct{}
	value T
	err   error
}

func newPendingResponse[T any]() *pendingResponse[T] {
	return &pendingResponse[T]{done: make(chan struct{})}
}

// Done implements eventloop.Future.
func (a *pendingResponse[T]) Done() <-chan struct{} { return a.done }

// reply clears slot and completes its pending response, if any, at the end of the cycle.
func reply[T any](t *tx, slot **pendingResponse[T], value T, err error) {
	a := *slot
	if a == nil {
		return
	}
	*slot = nil
	t.responses = append(t.responses, func() {
		a.value, a.err = value, err
		close(a.done)
	})
}

// replyNow is like reply for a request that does not wait for other members.
func replyNow[T any](t *tx, value T) *pendingResponse[T] {
	a := newPendingResponse[T]()
	slot := a
	reply(t, &slot, value, nil)
	return a
}
