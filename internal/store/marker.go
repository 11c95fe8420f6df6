package store

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// markerFS makes Pebble's markers outlive a power loss. A marker is an empty file whose
// name says something, such as which MANIFEST is current; to change it, Pebble makes the
// next one, removes the last, and syncs the directory. Of changes that were not synced a
// power loss may take any and leave the others: there would be a marker without its
// MANIFEST, or none. So the directory is synced before each of the two as well.
type markerFS struct{ vfs.FS }

var _ vfs.FS = markerFS{}

// Create makes a file. What a marker names is durable before it.
func (m markerFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if m.names(name) {
		if err := SyncDir(m.FS, m.PathDir(name)); err != nil {
			return nil, err
		}
	}
	return m.FS.Create(name, category)
}

// Remove removes a file. The next marker is durable before the last one goes.
func (m markerFS) Remove(name string) error {
	if m.isMarker(name) {
		if err := SyncDir(m.FS, m.PathDir(name)); err != nil {
			return err
		}
	}
	return m.FS.Remove(name)
}

// Unwrap returns the file system below.
func (m markerFS) Unwrap() vfs.FS { return m.FS }

func (m markerFS) isMarker(name string) bool { return strings.HasPrefix(m.PathBase(name), "marker.") }

// names tells whether a file is a marker that names another file.
func (m markerFS) names(name string) bool {
	return strings.HasPrefix(m.PathBase(name), "marker.manifest.")
}
