package store

import "github.com/cockroachdb/pebble/v2/vfs"

// bulkPieceBytes is how much of a bulkFile goes to the disk at a time. With half as much a copy is a third slower,
// with twice as much the fsyncs of others take twice as long.
const bulkPieceBytes = 512 << 10

// bulkFile is written from its beginning to its end as fast as the disk goes, and is not read soon: of a copy, or of
// a replica that is built. It goes to the disk piece by piece, since an fsync of any other file waits for all that
// is on its way, and does not stay in the page cache, where it would take the place of what consumers read.
type bulkFile struct {
	vfs.File
	size int64
}

// Write appends to the file.
func (f *bulkFile) Write(p []byte) (written int, err error) {
	for written < len(p) {
		room := bulkPieceBytes - int(f.size%bulkPieceBytes)
		n, err := f.File.Write(p[written:min(len(p), written+room)])
		written, f.size = written+n, f.size+int64(n)
		if err == nil && n == room {
			_, err = f.SyncTo(f.size) // waits for the piece before
			uncache(f.File)
		}
		if err != nil {
			return written, err
		}
	}
	return written, nil
}
