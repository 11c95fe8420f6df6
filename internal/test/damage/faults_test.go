package damage

import (
	"errors"
	"syscall"

	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/diskfs"
)

const (
	oneError  = "once"
	flip      = "flip"
	badSector = "sector"
	truncated = "truncated"
	missing   = "missing"
)

// faults begins with oneError, whose case shows whether the finder reads the place.
var faults = []string{oneError, flip, badSector, truncated, missing}

const errBadSector = syscall.EIO

// A target is a place on a node.
type target struct {
	Node   int
	Path   string
	Offset int64
}

// inject damages the target. For oneError, readFailed reports whether a read has met the fault.
func (t target) inject(disk *faultdisk.Disk, fault string) (readFailed func() bool, err error) {
	if _, err := disk.Size(t.Path); err != nil {
		return nil, err
	}
	switch fault {
	case oneError:
		return disk.FailRead(t.Path, t.Offset), nil
	case flip:
		return nil, disk.FlipAt(t.Path, t.Offset)
	case badSector:
		return nil, disk.SpoilSector(t.Path, t.Offset)
	case truncated:
		return nil, disk.Truncate(t.Path, t.Offset)
	}
	disk.UseUnixRules() // the file may be open
	fs := disk.FS()
	return nil, errors.Join(fs.Remove(t.Path), diskfs.SyncDir(fs, fs.PathDir(t.Path)))
}
