package db

import (
	"fmt"
	"log/slog"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/volume"
)

// Unseal returns the file system through which dir is used with the user's keys, or fsys if keys is nil. It changes nothing, and
// returns cryptfs.ErrKey if the keys do not fit. A nil fsys means the OS file system.
func Unseal(fsys FS, dir string, keys cryptfs.Keys) (FS, error) {
	return openKeys(fsys, dir, cryptfs.Options{Keys: keys, ReadOnly: true})
}

// UnsealForWrite is Unseal, but also creates, repairs or rotates the key files. The caller must have locked dir. logger may be nil.
func UnsealForWrite(fsys FS, dir string, keys cryptfs.Keys, logger *slog.Logger) (FS, error) {
	return openKeys(fsys, dir, cryptfs.Options{Keys: keys, Logger: logger})
}

func openKeys(fsys FS, dir string, o cryptfs.Options) (FS, error) {
	if fsys == nil {
		fsys = Disk()
	}
	o.IsData = needsKeys
	for {
		view, err := cryptfs.Open(fsys, dir, o)
		switch {
		case err == nil:
			return view, nil
		case !volume.IsNoSpace(err):
			return nil, fmt.Errorf("opening %s: %w", dir, err)
		case !volume.ReleaseReserve(fsys, dir):
			return nil, fmt.Errorf("opening %s: %w: %w", dir, storetype.ErrDiskFull, err)
		}
	}
}

// RemoveUnusedKeys undoes UnsealForWrite if dir has no data, so that the next attempt can have other keys, or none.
func RemoveUnusedKeys(view FS, dir string) error {
	return cryptfs.RemoveUnusedKeys(view, dir, needsKeys)
}

// needsKeys reports whether a name is that of a store's data.
func needsKeys(name string) bool { return OwnsFile(name) || IsRestore(name) }
