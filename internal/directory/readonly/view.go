// Package readonly opens a directory without changing it. Opening a Log writes even if the program does not: it replays
// the write-ahead log, converts a backup, and releases the jobs of dead workers. View keeps those writes in memory, and
// Engine rejects those of the program and of Kafka clients, which Close would lose.
package readonly

import (
	"fmt"

	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/overlay"
)

// View returns the file system and the path through which a store reads dir. The caller must have locked dir.
// A nil fsys means the OS file system.
func View(fsys db.FS, dir string, budget memory.Budget) (view db.FS, path string, err error) {
	if fsys == nil {
		fsys = db.Disk()
	}
	path, err = db.RealPath(fsys, dir)
	if err != nil {
		return nil, "", fmt.Errorf("leat: opening %s: %w", dir, err)
	}
	found, walBytes, err := inspect(fsys, path)
	if err != nil {
		return nil, "", fmt.Errorf("leat: opening %s: %w", dir, err)
	}
	if !found { // the store would create an empty one
		return nil, "", &engine.DirectoryError{Dir: dir, Rule: "directory contains no Log"}
	}
	limit := int64(budget) + 2*walBytes // the replay must fit, whatever the writer's settings were
	return overlay.New(fsys, path, limit, fmt.Errorf("a read-only Log needs more than %d MiB of memory for this directory; "+
		"raise Config.MemoryBudget, or open a copy for writing", limit>>20)), path, nil
}

// inspect reports whether dir has files of a store, and the size of its write-ahead logs.
func inspect(fsys db.FS, dir string) (found bool, walBytes int64, err error) {
	names, err := fsys.List(dir)
	for _, name := range names {
		found = found || db.OwnsFile(name)
		if integrity.IsWAL(name) {
			info, err := fsys.Stat(fsys.PathJoin(dir, name))
			if err != nil {
				return false, 0, err
			}
			walBytes += info.Size()
		}
	}
	return found, walBytes, err
}
