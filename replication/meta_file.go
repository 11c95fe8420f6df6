package replication

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strings"

	pb "github.com/lni/dragonboat/v4/raftpb"

	"github.com/leatlog/leat/internal/store"
)

// Version 2 of dragonboat's snapshot file format:
//
//	| header, 1024 bytes | blocks | their length u64, magic number u64 |
//	block: | 2 MiB, less in the last block | CRC-32 |
//
// The blocks contain the client sessions (always none) and the machine's data. dragonboat itself
// reads the file only for a running replica.
const (
	metaHeaderBytes   = 1024
	metaBlockBytes    = 2 << 20
	metaTailBytes     = 16
	metaSessionsBytes = 16 // an empty session list: limit and count
)

// restoreMeta restores m from a Raft snapshot file.
func restoreMeta(fs store.FS, dir string, s *pb.Snapshot, m MetaMachine) (err error) {
	rest, ok := strings.CutPrefix(s.Filepath, relativePath)
	if !ok {
		return fmt.Errorf("%w: unexpected Raft snapshot path %q", store.ErrCorrupt, s.Filepath)
	}
	name := fs.PathJoin(dir, hostDir, rest)
	f, err := fs.Open(name)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	stat, err := f.Stat()
	if err != nil {
		return err
	}
	r := &metaReader{r: io.LimitReader(f, stat.Size()-metaTailBytes)}
	if err = r.begin(); err == nil {
		err = m.Restore(r)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return nil
}

// metaReader reads the machine's data from a snapshot file.
type metaReader struct {
	r     io.Reader
	block []byte // unread part of the current block
}

func (r *metaReader) begin() error {
	head := make([]byte, metaHeaderBytes)
	if _, err := io.ReadFull(r.r, head); err != nil {
		return fmt.Errorf("%w: snapshot header: %w", store.ErrCorrupt, err)
	}
	n := binary.LittleEndian.Uint64(head)
	var h pb.SnapshotHeader
	if n > metaHeaderBytes-8 {
		return fmt.Errorf("%w: snapshot header has invalid length %d", store.ErrCorrupt, n)
	}
	if err := h.Unmarshal(head[8 : 8+n]); err != nil {
		return fmt.Errorf("%w: snapshot header: %w", store.ErrCorrupt, err)
	}
	if h.Version != 2 || h.ChecksumType != pb.CRC32IEEE || h.CompressionType != pb.NoCompression {
		return fmt.Errorf("%w: snapshot has version %d, checksum %v, compression %v", store.ErrNewerFormat, h.Version, h.ChecksumType, h.CompressionType)
	}
	sessions := make([]byte, metaSessionsBytes)
	if _, err := io.ReadFull(r, sessions); err != nil {
		return fmt.Errorf("%w: snapshot sessions: %w", store.ErrCorrupt, err)
	}
	if n := binary.LittleEndian.Uint64(sessions[8:]); n != 0 {
		return fmt.Errorf("%w: snapshot has %d unexpected sessions", store.ErrCorrupt, n)
	}
	return nil
}

func (r *metaReader) Read(b []byte) (int, error) {
	if len(r.block) == 0 {
		block := make([]byte, metaBlockBytes+crc32.Size)
		n, err := io.ReadFull(r.r, block)
		if err != nil && !errors.Is(err, io.ErrUnexpectedEOF) {
			return 0, err
		}
		if n <= crc32.Size {
			return 0, fmt.Errorf("%w: truncated block of %d bytes", store.ErrCorrupt, n)
		}
		sum := block[n-crc32.Size : n]
		if r.block = block[:n-crc32.Size]; binary.BigEndian.Uint32(sum) != crc32.ChecksumIEEE(r.block) {
			r.block = nil
			return 0, fmt.Errorf("%w: block checksum mismatch", store.ErrCorrupt)
		}
	}
	n := copy(b, r.block)
	r.block = r.block[n:]
	return n, nil
}
