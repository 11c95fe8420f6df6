package diskfs

// The flags of Linux's sync_file_range.
const syncRangeWaitBefore, syncRangeWrite = 1, 2

// WriteBack gives the data of a file to the disk ahead of its fsync. It makes nothing durable. The zero value does nothing.
//
// A call that waits consumes the file's write-back error, whatever its code, and no fsync repeats it, not even a concurrent
// one. After any error, the caller must therefore abandon the file.
type WriteBack struct {
	syncRange func(offset, length int64, flags int) error // nil where it is not supported
}

// newWriteBack finds out whether the system supports the call. Once the file has data, no error code tells that apart
// from a failed write.
func newWriteBack(syncRange func(offset, length int64, flags int) error) WriteBack {
	if syncRange(0, 0, syncRangeWaitBefore|syncRangeWrite) != nil {
		return WriteBack{}
	}
	return WriteBack{syncRange}
}

// Start starts writing a range of the file to the disk, and does not wait for it.
func (w WriteBack) Start(offset, length int64) error {
	if w.syncRange == nil {
		return nil
	}
	return w.syncRange(offset, length, syncRangeWrite)
}

// Continue waits for the write-back that is in progress, and starts that of the remaining bytes below end.
func (w WriteBack) Continue(end int64) error {
	if w.syncRange == nil {
		return nil
	}
	return w.syncRange(0, end, syncRangeWaitBefore|syncRangeWrite)
}
