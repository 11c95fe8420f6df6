package leat

import (
	"errors"
	"sync"
	"time"
)

// close implements Log.Close.
func (in *instance) close() error {
	// Close waits for callbacks, so within one it would wait for itself.
	if err := in.callouts.CheckWait(nil); err != nil {
		return err
	}
	if !in.dialed() {
		in.store.Files().Shorten() // each step below may wait for a call that lacks a file descriptor
	}
	defer in.calls.OnOutage(in.disconnect)()
	// Running jobs and the last commits of members need a Log that still accepts calls.
	in.leave.Do(in.leaveCluster)
	in.mu.Lock()
	if in.closing {
		in.mu.Unlock()
		// No caller may return, and perhaps reopen the directory, before the first has released it.
		<-in.closed
		return in.closeErr
	}
	in.closing = true
	in.mu.Unlock()
	in.calls.Stop() // new calls would keep closeBackend waiting
	errs := []error{in.leaveErr}
	if !in.dialed() {
		in.engine.CancelRemoteCalls()
	}
	// Without a quorum or a server, a flush would hold up Close until its records time out.
	if d := in.backend.CloseTimeout(); d > 0 {
		defer time.AfterFunc(d, in.calls.EndDrain).Stop()
	}
	// Producers flush through the backend, so it closes after them.
	errs = append(errs, in.closeChildren(func(child) bool { return true }))
	in.closeErr = errors.Join(append(errs, in.closeBackend())...)
	close(in.closed)
	return in.closeErr
}

// leaveCluster closes the workers and group members, and then transfers this node's leaderships.
// Members go first because, if all nodes close at once, there may soon be no coordinator. The Log still
// accepts calls, so running jobs can finish.
func (in *instance) leaveCluster() {
	in.mu.Lock()
	in.leaving = true
	in.mu.Unlock()
	workers := make(chan error, 1)
	go func() { workers <- in.workers.Close() }()
	members := in.closeChildren(func(c child) bool {
		switch c.(type) {
		case *ConsumerGroup, processCall, *openAggregate:
			return true
		}
		return false
	})
	in.leaveErr = errors.Join(members, <-workers)
	if !in.dialed() {
		in.endDialSessions()
		in.engine.Leave()
	}
}

// closeChildren closes the children that match pred. It closes them concurrently because each may
// wait for other nodes.
func (in *instance) closeChildren(pred func(child) bool) error {
	in.mu.Lock()
	var children []child
	for c := range in.children {
		if pred(c) {
			children = append(children, c)
		}
	}
	in.mu.Unlock()
	errs := make([]error, len(children))
	var all sync.WaitGroup
	for i, c := range children {
		all.Go(func() { errs[i] = c.closeWithLog() })
	}
	all.Wait()
	return errors.Join(errs...)
}

// closeBackend waits for the calls and the background work, and then closes what they use.
func (in *instance) closeBackend() error {
	if in.dialed() {
		in.calls.EndDrain() // ends the retries of transactions
		in.calls.Wait()     // commits in flight still learn their outcome
		in.calls.Close()
		return in.backend.Close()
	}
	in.remote.StopReads()
	in.calls.Close()
	in.shares.Close()
	defer in.failedHook.Wait()
	return errors.Join(in.transactions.Close(), in.groups.Close(), in.engine.Close(), in.remote.Close(), in.store.Close())
}

// disconnect ends every wait of a closing Log for its server.
func (in *instance) disconnect(cause error) {
	in.connection.Disconnect(cause)
	in.calls.EndDrain()
}

// endDialSessions sends the dialed Logs of all listeners away. It precedes the transfer of a node's leaderships, because
// the end of a session is reported to the leaders of its queues.
func (in *instance) endDialSessions() {
	var all sync.WaitGroup
	defer all.Wait()
	in.mu.Lock()
	defer in.mu.Unlock()
	for c := range in.children {
		if s, ok := c.(*kafkaServer); ok && s.dialed != nil {
			all.Go(s.dialed.Shutdown)
		}
	}
}
