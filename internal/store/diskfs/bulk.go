package diskfs

import "github.com/cockroachdb/pebble/v2/vfs"

// bulkPieceBytes is the write-back unit of a BulkFile. Half this size makes a backup a third
// slower; twice this size doubles the latency of other fsyncs.
const bulkPieceBytes = 512 << 10

// BulkFile is a file that is written sequentially at disk speed and not read soon, for a backup or
// a replica rebuild. It is written back in chunks, because an fsync of any other file waits for all
// pending writes. It is evicted from the page cache so that it does not displace data that
// consumers read. Both apply only to Linux, and neither makes the file durable.
type BulkFile struct {
	vfs.File
	size      int64
	writeBack WriteBack
}

// Write appends to the file.
func (f *BulkFile) Write(p []byte) (written int, err error) {
	if f.size == 0 {
		f.writeBack = NewWriteBack(f.File)
	}
	for written < len(p) {
		room := bulkPieceBytes - int(f.size%bulkPieceBytes)
		n, err := f.File.Write(p[written:min(len(p), written+room)])
		written, f.size = written+n, f.size+int64(n)
		if err == nil && n == room {
			// Not SyncTo, which is an fsync on every file system but ext4.
			err = f.writeBack.Continue(f.size)
			evict(f.File)
		}
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

// Extent is the bytes [From, To) of a file.
type Extent struct{ From, To int64 }
