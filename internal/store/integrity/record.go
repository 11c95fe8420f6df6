package integrity

import (
	"errors"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/vlog"
)

// RecordName is the file that lists the damaged files of a directory, one name on each line. It is outside Pebble,
// so that a store that has stopped can still write it. If it is lost, the next read of a damaged file repeats its line.
const RecordName = "DAMAGED"

// recordBytesMax bounds what is read of the record.
const recordBytesMax = 1 << 20

// Record is the list of a directory's damaged data files. It is safe for concurrent use.
type Record struct {
	fs  vfs.FS
	dir string

	mu    sync.Mutex
	names []string
}

// NewRecord returns an empty Record for a directory.
func NewRecord(fsys vfs.FS, dir string) *Record { return &Record{fs: fsys, dir: dir} }

// Load reads the list. A list that is itself damaged counts as empty.
func (r *Record) Load() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.names = nil
	f, err := r.fs.Open(r.fs.PathJoin(r.dir, RecordName))
	if err == nil {
		var text []byte
		text, err = io.ReadAll(io.LimitReader(f, recordBytesMax))
		err = errors.Join(err, f.Close())
		r.names = slices.DeleteFunc(strings.Fields(string(text)), func(name string) bool { return !IsData(name) })
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, storetype.ErrCorrupt) {
		return nil
	}
	return err
}

// Names returns the base names of the files.
func (r *Record) Names() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.names)
}

// Add durably lists a file, unless it is listed.
func (r *Record) Add(name string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if slices.Contains(r.names, name) {
		return nil
	}
	return r.saveLocked(append(slices.Clone(r.names), name))
}

// Remove takes files off the list.
func (r *Record) Remove(names ...string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	left := slices.DeleteFunc(slices.Clone(r.names), func(name string) bool { return slices.Contains(names, name) })
	if len(left) == len(r.names) {
		return nil
	}
	return r.saveLocked(left)
}

func (r *Record) saveLocked(names []string) (err error) {
	path := r.fs.PathJoin(r.dir, RecordName)
	if len(names) == 0 {
		err = r.fs.Remove(path)
	} else {
		err = writeFile(r.fs, path, strings.Join(names, "\n")+"\n")
	}
	if err == nil {
		r.names, err = names, diskfs.SyncDir(r.fs, r.dir)
	}
	return err
}

func writeFile(fsys vfs.FS, path, text string) error {
	f, err := fsys.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write([]byte(text))
	return errors.Join(err, f.Sync(), f.Close())
}

// IsData reports whether a name is that of an sstable, a blob file or a value log file.
func IsData(name string) bool {
	id, _ := parseName(name)
	return id.kind == kindTable || id.kind == kindBlob || id.kind == kindValues
}

// IsDatabase reports whether a name is that of one of the files that make up a store, apart from its lock and its reserve.
func IsDatabase(name string) bool {
	id, _ := parseName(name)
	return id.kind != kindOther || name == SyncedName || name == RecordName
}

// RelativePath returns the path of a file below its store's directory, given its base name.
func RelativePath(fsys vfs.FS, name string) string {
	if id, _ := parseName(name); id.kind == kindValues {
		return fsys.PathJoin(vlog.Dir, name)
	}
	return name
}
