package multiraft

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"strings"

	pb "github.com/lni/dragonboat/v4/raftpb"
	"github.com/lni/vfs"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
)

// Version 2 of dragonboat's snapshot file format:
//
//	| header, 1024 bytes | blocks | their length u64, magic number u64 |
//	header: | length u64 | pb.SnapshotHeader | CRC-32 if streamed, else the message has it | zeros |
//	block: | 2 MiB, less in the last block | CRC-32 |
//
// The blocks contain the client sessions (always none) and the machine's data. dragonboat itself
// reads the file only for a running replica, and panics if it is corrupt.
const (
	metaHeaderBytes   = 1024
	metaBlockBytes    = 2 << 20
	metaTailBytes     = 16
	metaSessionsBytes = 16 // an empty session list: limit and count
	snapshotMagic     = "\x3f\x5b\xcb\xf1\xfa\xba\x81\x9f"
	snapshotSuffix    = ".gbsnap"
)

// restoreMeta restores m from a Raft snapshot file.
func restoreMeta(fs db.FS, dir string, s *pb.Snapshot, m MetaMachine) error {
	rest, ok := strings.CutPrefix(s.Filepath, relativePath)
	if !ok {
		return fmt.Errorf("%w: unexpected Raft snapshot path %q", storetype.ErrCorrupt, s.Filepath)
	}
	name := fs.PathJoin(dir, hostDir, rest)
	_, data, err := readSnapshotFile(storeFS{fs}, name)
	if err != nil {
		return err
	}
	if err := m.Restore(bytes.NewReader(data)); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// readSnapshotFile returns a verified snapshot file, and the machine's data in it. The file is small: it has the
// metadata or a snapshotRef. A missing file is storetype.ErrCorrupt too.
func readSnapshotFile(fs vfs.FS, name string) (file, data []byte, err error) {
	file, err = readFile(fs, name)
	if errors.Is(err, os.ErrNotExist) {
		err = fmt.Errorf("%w: file is missing", storetype.ErrCorrupt)
	} else if err == nil {
		data, err = decodeSnapshotFile(file)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("reading Raft snapshot %s: %w", name, err)
	}
	return file, data, nil
}

func readFile(fs vfs.FS, name string) ([]byte, error) {
	f, err := fs.Open(name)
	if err != nil {
		return nil, err
	}
	b, err := io.ReadAll(f)
	return b, errors.Join(err, f.Close())
}

func decodeSnapshotFile(file []byte) (data []byte, err error) {
	if len(file) < metaHeaderBytes+metaTailBytes {
		return nil, fmt.Errorf("%w: file is truncated to %d bytes", storetype.ErrCorrupt, len(file))
	}
	if err := checkSnapshotHeader(file[:metaHeaderBytes]); err != nil {
		return nil, err
	}
	blocks, tail := file[metaHeaderBytes:len(file)-metaTailBytes], file[len(file)-metaTailBytes:]
	if binary.LittleEndian.Uint64(tail) != uint64(len(blocks)) || string(tail[8:]) != snapshotMagic {
		return nil, fmt.Errorf("%w: file is truncated or has an invalid trailer", storetype.ErrCorrupt)
	}
	for block := range slices.Chunk(blocks, metaBlockBytes+crc32.Size) {
		n := len(block) - crc32.Size
		if n <= 0 || !hasCRC(block[:n], block[n:]) {
			return nil, fmt.Errorf("%w: block checksum mismatch", storetype.ErrCorrupt)
		}
		data = append(data, block[:n]...)
	}
	if len(data) < metaSessionsBytes || binary.LittleEndian.Uint64(data[8:]) != 0 {
		return nil, fmt.Errorf("%w: session list is invalid", storetype.ErrCorrupt)
	}
	return data[metaSessionsBytes:], nil
}

func checkSnapshotHeader(head []byte) error {
	n := binary.LittleEndian.Uint64(head)
	if n > metaHeaderBytes-8-crc32.Size {
		return fmt.Errorf("%w: header has invalid length %d", storetype.ErrCorrupt, n)
	}
	message, sum := head[8:8+n], head[8+n:][:crc32.Size]
	var h pb.SnapshotHeader
	err := catchPanic(func() error { return h.Unmarshal(message) })
	if err == nil && binary.BigEndian.Uint32(sum) == 0 && h.HeaderChecksum != nil {
		sum, h.HeaderChecksum = h.HeaderChecksum, nil
		message, err = h.Marshal()
	}
	switch {
	case err != nil:
		return fmt.Errorf("%w: header: %w", storetype.ErrCorrupt, err)
	case n == 0 || !hasCRC(message, sum):
		return fmt.Errorf("%w: header checksum mismatch", storetype.ErrCorrupt)
	case h.Version != 2 || h.ChecksumType != pb.CRC32IEEE || h.CompressionType != pb.NoCompression:
		return fmt.Errorf("%w: snapshot has version %d, checksum %v, compression %v", storetype.ErrNewerFormat, h.Version, h.ChecksumType, h.CompressionType)
	}
	return nil
}

func hasCRC(b, sum []byte) bool {
	return len(sum) == crc32.Size && binary.BigEndian.Uint32(sum) == crc32.ChecksumIEEE(b)
}
