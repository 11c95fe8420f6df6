package integrity

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"runtime"
	"slices"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/diskfs"
)

// FileError is a read that shows that a file is damaged. It matches ErrCorrupt.
type FileError struct {
	Path string
	Err  error
}

func (e *FileError) Error() string {
	return fmt.Sprintf("%v: %s: %v", storetype.ErrCorrupt, e.Path, e.Err)
}

// Unwrap returns ErrCorrupt and the cause.
func (e *FileError) Unwrap() []error { return []error{storetype.ErrCorrupt, e.Err} }

// fileNumber finds the number of the file in Pebble's error for a corrupt block.
var fileNumber = regexp.MustCompile(`file (\d{6,})`)

// DamagedTable returns the path of the sstable or blob file in dir that an error shows to be damaged, or "".
func DamagedTable(fsys vfs.FS, dir string, err error) string {
	if file, ok := errors.AsType[*FileError](err); ok && diskfs.IsTable(file.Path) {
		return file.Path
	}
	if !pebble.IsCorruptionError(err) {
		return ""
	}
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		return info.Path
	}
	if m := fileNumber.FindStringSubmatch(err.Error()); m != nil {
		for _, suffix := range []string{".sst", ".blob"} {
			if _, missing := fsys.Stat(fsys.PathJoin(dir, m[1]+suffix)); missing == nil {
				return fsys.PathJoin(dir, m[1]+suffix)
			}
		}
	}
	return ""
}

// ReadsFS decides which read errors of a store's files are damage. It repeats a read that the medium has failed, and
// returns a second failure as a *FileError. Other errors, such as a lack of file descriptors, say nothing about a file.
type ReadsFS struct {
	vfs.FS
	// Damaged, if not nil, is called with each *FileError before the read returns.
	Damaged func(*FileError)
}

var _ vfs.FS = (*ReadsFS)(nil)

// Open opens a file for reading.
func (r *ReadsFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := r.FS.Open(name, opts...)
	if isMediumError(err) {
		f, err = r.FS.Open(name, opts...)
	}
	if err != nil {
		return nil, r.classify(name, err)
	}
	// Pebble passes options, and never reads beyond the size that a table had when it was opened.
	return &checkedFile{File: f, fs: r, path: name, sized: len(opts) > 0 && diskfs.IsTable(name)}, nil
}

// Unwrap returns the underlying file system.
func (r *ReadsFS) Unwrap() vfs.FS { return r.FS }

func (r *ReadsFS) classify(path string, err error) error {
	if !isMediumError(err) {
		return err
	}
	return r.damage(path, err)
}

func (r *ReadsFS) damage(path string, cause error) error {
	err := &FileError{path, cause}
	if r.Damaged != nil {
		r.Damaged(err)
	}
	return err
}

type checkedFile struct {
	vfs.File
	fs    *ReadsFS
	path  string
	sized bool // a short read means that the file was truncated
}

func (f *checkedFile) ReadAt(p []byte, at int64) (int, error) {
	n, err := f.File.ReadAt(p, at)
	if isMediumError(err) {
		n, err = f.File.ReadAt(p, at)
	}
	if f.sized && n < len(p) && errors.Is(err, io.EOF) {
		return n, f.fs.damage(f.path, io.ErrUnexpectedEOF)
	}
	return n, f.fs.classify(f.path, err)
}

func (f *checkedFile) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	if isMediumError(err) {
		if n > 0 {
			return n, nil // the next read begins at the failed byte
		}
		n, err = f.File.Read(p)
	}
	return n, f.fs.classify(f.path, err)
}

// mediumErrors are the errors of a device or a file system that cannot return the stored bytes.
var mediumErrors = append([]syscall.Errno{syscall.EIO, syscall.EBADMSG, syscall.EILSEQ}, map[string][]syscall.Errno{
	"linux": {117}, // EUCLEAN
	// ERROR_CRC, _SECTOR_NOT_FOUND, _READ_FAULT, _DEVICE_HARDWARE_ERROR, _IO_DEVICE and _FILE_CORRUPT
	"windows": {23, 27, 30, 483, 1117, 1392},
}[runtime.GOOS]...)

func isMediumError(err error) bool {
	if err == nil {
		return false
	}
	errno, ok := errors.AsType[syscall.Errno](err)
	return ok && slices.Contains(mediumErrors, errno)
}
