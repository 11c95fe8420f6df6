package volume

import (
	"errors"
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/diskfs"
)

// RemoveObsolete removes the files that Pebble's Open would remove only after it has written new
// ones: flushed write-ahead logs, and the output of unfinished flushes and compactions. On a full
// volume without a reserve, no other space can be freed.
//
// names lists the directory. RemoveObsolete opens the database read-only with o, which it modifies.
// It removes nothing if failure then returns an error.
func RemoveObsolete(fsys vfs.FS, dir string, names []string, o *pebble.Options, failure func() error) error {
	desc, err := pebble.Peek(dir, fsys)
	if err != nil || !desc.Exists {
		return err
	}
	// A read-only Open reads the write-ahead logs that are needed, and the tables that they add.
	used := &openedFS{FS: fsys}
	o.FS, o.ReadOnly = used, true
	o.EventListener = &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}} // Open returns it
	db, err := pebble.Open(dir, o)
	if err != nil {
		return err
	}
	version := db.DebugCurrentVersion()
	for _, level := range version.Levels {
		for t := range level.All() {
			used.add(fmt.Sprintf("%s.sst", t.TableBacking.DiskFileNum))
		}
	}
	for b := range version.BlobFiles.All() {
		used.add(fmt.Sprintf("%s.blob", b.Physical.FileNum))
	}
	if err := errors.Join(db.Close(), failure()); err != nil {
		return err
	}
	// The process that wrote the manifest may have ended before its fsync.
	manifest, err := fsys.OpenReadWrite(desc.ManifestFilename, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	if err := errors.Join(manifest.Sync(), manifest.Close(), diskfs.SyncDir(fsys, dir)); err != nil {
		return err
	}
	for _, name := range names {
		if _, ok := used.names.Load(name); !ok && (isWALFile(name) || diskfs.IsTable(name) && isNumbered(name)) {
			if err := fsys.Remove(fsys.PathJoin(dir, name)); err != nil {
				return err
			}
		}
	}
	return nil
}

// openedFS records the base names of the files that are opened for reading.
type openedFS struct {
	vfs.FS
	names sync.Map
}

func (o *openedFS) add(name string) { o.names.Store(o.PathBase(name), nil) }

// Open opens a file for reading.
func (o *openedFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	o.add(name)
	return o.FS.Open(name, opts...)
}

// Unwrap returns the underlying file system.
func (o *openedFS) Unwrap() vfs.FS { return o.FS }
