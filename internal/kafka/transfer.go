package kafka

import "time"

const (
	// progressBytes is how much of a frame must be read, or of a response written, within each Limits.RequestTimeout.
	progressBytes = 64 << 10
	// chunkBytes is the most that one call transfers.
	chunkBytes = 256 << 10
	// frameChunkTime and responseChunkTime are the average time per chunk after which a transfer is overdue, on top of
	// one RequestTimeout.
	frameChunkTime    = time.Second
	responseChunkTime = 4 * time.Second
)

// transfer times the reading of a frame or the writing of a response. It may take as long as it makes progress, but an
// overdue one gives way to those that wait for its memory.
type transfer struct {
	timeout time.Duration
	overdue time.Time
	memory  budgetShare
	strict  bool // it ends once it is overdue
}

func (c *conn) newTransfer(bytes int64, chunkTime time.Duration, memory budgetShare) transfer {
	timeout := c.server.limits.RequestTimeout
	return transfer{timeout: timeout, overdue: time.Now().Add(timeout + time.Duration(bytes/chunkBytes)*chunkTime), memory: memory}
}

// deadline returns the time by which the next progressBytes must have moved.
func (t *transfer) deadline() time.Time {
	due := time.Now().Add(t.timeout)
	if due.After(t.overdue) && (t.strict || t.memory.isAwaited()) {
		return t.overdue
	}
	return due
}
