package db

import (
	"fmt"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/salvage"
	"github.com/leatlog/leat/internal/store/volume"
)

// makePrivate keeps other users from the data. If the directory itself stays exposed to them, it restricts the files.
func makePrivate(o *Options) error {
	if o.ReadOnly || cryptfs.Raw(o.FS) != vfs.Default || diskfs.MakePrivate(o.Dir, IsLogEntry, o.Logger) {
		return nil
	}
	o.exposed = true
	if err := diskfs.MakeEntriesPrivate(o.Dir, hasData, o.Logger); err != nil {
		return fmt.Errorf("restricting the files of %s to their owner: %w", o.Dir, err)
	}
	return nil
}

// hasData reports whether an entry of a Log's directory can have records or keys.
func hasData(name string) bool {
	subdirectories := []string{StagedRoot, UploadDir, salvage.KeptDir, "raft"}
	return OwnsFile(name) || IsRestore(name) || cryptfs.IsKeyFile(name) || slices.Contains(subdirectories, name)
}

// IsLogEntry reports whether a Log creates an entry of that name in its directory. An omission is safe: it makes the
// directory count as shared, so that its files are restricted one by one.
func IsLogEntry(name string) bool {
	// The packages above the store add the directory of the sockets, and the two files that describe a backup.
	others := []string{lockName, "run", "BACKUP", "DEFAULTS"}
	return hasData(name) || integrity.IsDatabase(name) || strings.HasPrefix(name, volume.ReservePrefix) || slices.Contains(others, name)
}
