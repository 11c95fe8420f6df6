package diskfs

import (
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// TableReadsFS reports the failed reads of sstables.
type TableReadsFS struct {
	vfs.FS
	// Failed is called on the goroutine of the read.
	Failed func(error)
}

// Open opens a file for reading.
func (fs *TableReadsFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(name, opts...)
	switch {
	case !strings.HasSuffix(name, ".sst"):
	case err == nil:
		f = &tableReader{f, fs.Failed}
	case !slices.Contains(opts, vfs.SequentialReadsOption): // without that second handle, Pebble uses the first
		fs.Failed(err)
	}
	return f, err
}

// Unwrap returns the underlying file system.
func (fs *TableReadsFS) Unwrap() vfs.FS { return fs.FS }

type tableReader struct {
	vfs.File
	failed func(error)
}

func (r *tableReader) ReadAt(p []byte, at int64) (int, error) {
	n, err := r.File.ReadAt(p, at)
	if err != nil {
		r.failed(err)
	}
	return n, err
}

func (r *tableReader) Stat() (vfs.FileInfo, error) {
	info, err := r.File.Stat()
	if err != nil {
		r.failed(err)
	}
	return info, err
}
