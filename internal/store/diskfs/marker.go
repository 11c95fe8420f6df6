package diskfs

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// ManifestMarkerPrefix begins the name of the marker of the current MANIFEST.
const ManifestMarkerPrefix = "marker.manifest."

// MarkerFS makes Pebble's markers safe against power loss. A marker is an empty file whose name
// encodes a value, such as the current MANIFEST. To change it, Pebble creates the new marker,
// removes the old one, and syncs the directory. A power loss may keep any subset of unsynced
// directory changes, leaving a marker without its MANIFEST, or no marker. MarkerFS therefore also
// syncs the directory before each of the two steps.
type MarkerFS struct{ vfs.FS }

var _ vfs.FS = MarkerFS{}

// Create creates a file. For a marker, it first makes the referenced file durable.
func (m MarkerFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if m.names(name) {
		if err := SyncDir(m.FS, m.PathDir(name)); err != nil {
			return nil, err
		}
	}
	return m.FS.Create(name, category)
}

// Remove removes a file. For a marker, it first makes the new marker durable.
func (m MarkerFS) Remove(name string) error {
	if m.isMarker(name) {
		if err := SyncDir(m.FS, m.PathDir(name)); err != nil {
			return err
		}
	}
	return m.FS.Remove(name)
}

// Unwrap returns the underlying file system.
func (m MarkerFS) Unwrap() vfs.FS { return m.FS }

func (m MarkerFS) isMarker(name string) bool { return strings.HasPrefix(m.PathBase(name), "marker.") }

// names reports whether a file is a marker that references another file.
func (m MarkerFS) names(name string) bool {
	return strings.HasPrefix(m.PathBase(name), ManifestMarkerPrefix)
}
