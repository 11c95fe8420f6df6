package kafka

import "time"

const (
	// chunkBytes is how much of a frame must be read, or of a response written, within one
	// Limits.RequestTimeout.
	chunkBytes = 256 << 10
	// frameChunkTime and responseChunkTime are the average time allowed per chunk, on top of one
	// RequestTimeout for the whole transfer, which holds memory until it completes. A typical
	// request fits within RequestTimeout even on a slow link; a full Fetch response does not.
	frameChunkTime    = time.Second
	responseChunkTime = 4 * time.Second
)

// transferDeadline returns the deadline for a client to send or read n bytes.
func (c *conn) transferDeadline(n int64, pieceTime time.Duration) time.Time {
	return time.Now().Add(c.server.limits.RequestTimeout + time.Duration(n/chunkBytes)*pieceTime)
}

// chunkDeadline returns the deadline for the next chunk of a transfer that must complete by end.
func (c *conn) chunkDeadline(end time.Time) time.Time {
	if due := time.Now().Add(c.server.limits.RequestTimeout); due.Before(end) {
		return due
	}
	return end
}
