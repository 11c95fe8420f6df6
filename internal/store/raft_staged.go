package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	iofs "io/fs"
	"math"
	"strings"

	"github.com/leatlog/leat/internal/base"
)

// What StageShard leaves is a directory, stagedRoot/shard-index: tables, named by
// the kind of their keys and a number, and a file that says which there are. The
// directory has its name once all of it is durable.
//
//	staged:  version 1 byte   2 if the shard has had a transaction or a table, else 1
//	         uvarint shard, uvarint applied index
//	         uvarint tables, of each of stagedKinds; in version 1 without the last two
//	         uvarint partitions, uvarint id of each, ascending
//	         CRC-32C of what is before it, 4 bytes, big-endian
const (
	stagedRoot                = "staged"
	stagedFile                = "staged"
	stagedVersion             = 1
	stagedVersionTransactions = 2
	unfinishedSuffix          = ".unfinished"
	// maxStagedBytes bounds the file, which holds a few bytes for each partition.
	maxStagedBytes = 64 << 20
)

// stagedKinds are the keys that are staged, each kind in tables of its own.
// The shard's own record is among them, so that all of it is there at once.
var stagedKinds = [...]byte{kindShard, kindState, kindProducers, kindMember, kindShardSetting, kindData, kindIndex, kindAborted, kindRows}

// stagedRecord says what is in a directory.
type stagedRecord struct {
	shard      base.ShardID
	applied    base.RaftIndex
	tables     [len(stagedKinds)]int
	partitions []base.PartitionID
	transacts  bool // the shard has had a transaction or a table
}

// tablesBefore is how many of stagedKinds a shard without transactions can have.
const tablesBefore = len(stagedKinds) - 2

func (r *stagedRecord) encode() []byte {
	version, tables := byte(stagedVersionTransactions), r.tables[:]
	if !r.transacts {
		version, tables = stagedVersion, tables[:tablesBefore]
	}
	b := binary.AppendUvarint([]byte{version}, uint64(r.shard))
	b = binary.AppendUvarint(b, uint64(r.applied))
	for _, n := range tables {
		b = binary.AppendUvarint(b, uint64(n))
	}
	b = binary.AppendUvarint(b, uint64(len(r.partitions)))
	for _, id := range r.partitions {
		b = binary.AppendUvarint(b, uint64(id))
	}
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli))
}

func (r *stagedRecord) decode(b []byte) error {
	if len(b) < 5 {
		return fmt.Errorf("%w: %d bytes", ErrCorrupt, len(b))
	}
	body, sum := b[:len(b)-4], binary.BigEndian.Uint32(b[len(b)-4:])
	if crc32.Checksum(body, castagnoli) != sum {
		return fmt.Errorf("%w: it does not match its checksum", ErrCorrupt)
	}
	tables := r.tables[:]
	switch body[0] {
	case stagedVersion:
		tables = tables[:tablesBefore]
	case stagedVersionTransactions:
		r.transacts = true
	default:
		return fmt.Errorf("%w: its version is %d, this version reads up to %d", ErrNewerFormat, body[0], stagedVersionTransactions)
	}
	d := varintDecoder{b: body[1:]}
	r.shard = base.ShardID(d.uvarint(math.MaxUint64))
	r.applied = base.RaftIndex(d.uvarint(math.MaxUint64))
	for i := range tables {
		tables[i] = int(d.uvarint(math.MaxInt32))
	}
	n := d.uvarint(math.MaxUint64)
	if n > uint64(len(d.b)) { // each takes a byte at least
		return fmt.Errorf("%w: %d partitions in %d bytes", ErrCorrupt, n, len(d.b))
	}
	r.partitions = make([]base.PartitionID, n)
	for i := range r.partitions {
		r.partitions[i] = base.PartitionID(d.uvarint(math.MaxUint64))
	}
	if d.bad || len(d.b) != 0 {
		return fmt.Errorf("%w: it cannot be decoded", ErrCorrupt)
	}
	return nil
}

// paths are the tables of a directory.
func (r *stagedRecord) paths(s *Store, dir string) (out []string) {
	for i, kind := range stagedKinds {
		for n := range r.tables[i] {
			out = append(out, s.fs.PathJoin(dir, tableName(kind, n)))
		}
	}
	return out
}

func (s *Store) stagedDir(id base.ShardID, applied base.RaftIndex) string {
	return s.fs.PathJoin(s.opts.Dir, stagedRoot, fmt.Sprintf("%d-%d", id, applied))
}

// seal gives a directory whose tables are durable its name.
func (s *Store) seal(dir, final string, r *stagedRecord) error {
	f, err := s.fs.Create(s.fs.PathJoin(dir, stagedFile), stageCategory)
	if err != nil {
		return err
	}
	_, err = f.Write(r.encode())
	if err == nil {
		err = f.Sync()
	}
	if err = errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := SyncDir(s.fs, dir); err != nil {
		return err
	}
	if err := s.fs.Rename(dir, final); err != nil {
		return err
	}
	return SyncDir(s.fs, s.fs.PathDir(final))
}

// staged reads what was staged of a shard at an index; ErrNotStaged if nothing was.
func (s *Store) staged(id base.ShardID, applied base.RaftIndex) (r stagedRecord, dir string, err error) {
	dir = s.stagedDir(id, applied)
	name := s.fs.PathJoin(dir, stagedFile)
	f, err := s.fs.Open(name)
	if errors.Is(err, iofs.ErrNotExist) {
		return r, dir, fmt.Errorf("%w: shard %d at index %d", ErrNotStaged, id, applied)
	}
	if err != nil {
		return r, dir, err
	}
	b, err := io.ReadAll(io.LimitReader(f, maxStagedBytes))
	if err = errors.Join(err, f.Close()); err == nil {
		err = r.decode(b)
	}
	if err == nil && (r.shard != id || r.applied != applied) {
		err = fmt.Errorf("%w: it is of shard %d at index %d", ErrCorrupt, r.shard, r.applied)
	}
	if err != nil {
		return r, dir, fmt.Errorf("%s: %w", name, err)
	}
	return r, dir, nil
}

// eachStaged calls fn for every directory that StageShard made, with what its name
// says: finished is false for one that was not completed or is not its.
func (s *Store) eachStaged(fn func(dir string, id base.ShardID, applied base.RaftIndex, finished bool) error) error {
	root := s.fs.PathJoin(s.opts.Dir, stagedRoot)
	names, err := s.fs.List(root)
	if errors.Is(err, iofs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		var id, applied uint64
		_, err := fmt.Sscanf(strings.TrimSuffix(name, unfinishedSuffix), "%d-%d", &id, &applied)
		finished := err == nil && !strings.HasSuffix(name, unfinishedSuffix)
		if err := fn(s.fs.PathJoin(root, name), base.ShardID(id), base.RaftIndex(applied), finished); err != nil {
			return err
		}
	}
	return nil
}

// DropStaged removes what was staged of a shard at an index and will not be
// installed. What is not there is no error.
func (s *Store) DropStaged(id base.ShardID, applied base.RaftIndex) error {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	return s.dropStaged(id, func(at base.RaftIndex) bool { return at == applied })
}

// dropStaged removes what was staged of a shard at the indexes that which tells.
func (s *Store) dropStaged(id base.ShardID, which func(base.RaftIndex) bool) error {
	return s.eachStaged(func(dir string, of base.ShardID, applied base.RaftIndex, finished bool) error {
		if of != id || !finished || !which(applied) {
			return nil
		}
		return s.fs.RemoveAll(dir)
	})
}

// sweepStaged removes what an earlier life has left and nobody will install: Raft
// asks for what its last snapshot is of, until the shard has it.
func (s *Store) sweepStaged() error {
	return s.eachStaged(func(dir string, id base.ShardID, applied base.RaftIndex, finished bool) error {
		if finished {
			wanted, err := s.wantsStaged(id, applied)
			if err != nil || wanted {
				return err
			}
		}
		return s.fs.RemoveAll(dir)
	})
}

func (s *Store) wantsStaged(id base.ShardID, applied base.RaftIndex) (bool, error) {
	sh, err := s.shard(id)
	if err != nil {
		return false, err
	}
	if base.RaftIndex(sh.applied.Load()) >= applied {
		return false, nil
	}
	replicas, err := s.replicasOf(id)
	if err != nil {
		return false, err
	}
	for _, r := range replicas {
		// A snapshot's index may be above what the partitions are at: entries that
		// are not theirs lie in between.
		if _, index, ok, err := s.LogSnapshot(r.Shard, r.Replica); err != nil || ok && index >= applied {
			return err == nil, err
		}
	}
	return false, nil
}
