package integrity

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/engine/storetype"
)

// SyncedName is the file that records how far the MANIFEST and the newest WALs are durable. It fits in one
// sector and is overwritten in place. Integers are big-endian, and an unused extent is zero.
//
//	version 1 | extent of the MANIFEST | 30 extents of WALs, newest first | CRC-32C 4
//	extent: file number 8 | bytes 8
//
// The extents are lower bounds, and are written only once they hold. An outdated file is therefore still true, as
// after a power loss, or after a release that does not maintain the file has used the directory.
const SyncedName = "SYNCED"

const (
	syncedVersion = 1
	syncedWALs    = 30
	syncedBytes   = 1 + 16*(1+syncedWALs) + crc32.Size
)

type extent struct {
	number uint64
	bytes  int64
}

// synced is the content of SyncedName. The zero value claims nothing.
type synced struct {
	manifest extent
	wals     [syncedWALs]extent
}

func crc32c(b []byte) uint32 { return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli)) }

func (s *synced) encode() []byte {
	b := append(make([]byte, 0, syncedBytes), syncedVersion)
	for _, e := range append([]extent{s.manifest}, s.wals[:]...) {
		b = binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, e.number), uint64(e.bytes))
	}
	return binary.BigEndian.AppendUint32(b, crc32c(b))
}

// decodeSynced returns the zero value for invalid bytes, which a power loss can leave.
func decodeSynced(b []byte) (s synced) {
	const sumAt = syncedBytes - crc32.Size
	if len(b) != syncedBytes || b[0] != syncedVersion || binary.BigEndian.Uint32(b[sumAt:]) != crc32c(b[:sumAt]) {
		return s
	}
	at := func(i int) extent {
		return extent{binary.BigEndian.Uint64(b[1+16*i:]), int64(binary.BigEndian.Uint64(b[9+16*i:]))}
	}
	s.manifest = at(0)
	for i := range s.wals {
		s.wals[i] = at(1 + i)
	}
	return s
}

func readSynced(fsys vfs.FS, dir string) (synced, error) {
	f, err := fsys.Open(fsys.PathJoin(dir, SyncedName))
	var b []byte
	if err == nil {
		b, err = io.ReadAll(io.LimitReader(f, syncedBytes))
		err = errors.Join(err, f.Close())
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, storetype.ErrCorrupt) {
		return synced{}, nil
	}
	return decodeSynced(b), err
}
