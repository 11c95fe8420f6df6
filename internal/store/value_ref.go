package store

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/keys"
)

const (
	// minValueLogBytes is the minimum size of a batch in the value log. Smaller batches are better
	// kept in Pebble, which sorts them by partition.
	minValueLogBytes = 8 << 10
	// minValueLogCommit is the minimum total size of such batches in a commit. Below it, writing
	// them twice is cheaper than an fsync of another file.
	minValueLogCommit = 128 << 10
)

// valueRef is the location of a batch in the value log.
type valueRef struct {
	file   uint64
	offset uint32
	size   uint32
	head   uint32 // CRC-32C of the first valueHeadLen bytes
}

const (
	valueRefVersion = 1
	valueRefLen     = 1 + 8 + 4 + 4 + 4 // shorter than any batch
	// valueHeadLen is the length of the prefix that a batch's checksum does not cover: the checksum
	// field and everything before it.
	valueHeadLen = 21
)

func newValueRef(file uint64, offset int64, b []byte) valueRef {
	return valueRef{file: file, offset: uint32(offset), size: uint32(len(b)), head: headSum(b)}
}

func headSum(b []byte) uint32 { return crc32.Checksum(b[:min(len(b), valueHeadLen)], castagnoli) }

func (r *valueRef) put(b []byte) {
	_ = b[valueRefLen-1]
	b[0] = valueRefVersion
	binary.BigEndian.PutUint64(b[1:], r.file)
	binary.BigEndian.PutUint32(b[9:], r.offset)
	binary.BigEndian.PutUint32(b[13:], r.size)
	binary.BigEndian.PutUint32(b[17:], r.head)
}

// decodeValueRef decodes the value of a data key. ok is false if the value is a batch rather than a
// reference.
func decodeValueRef(v []byte) (r valueRef, ok bool) {
	if len(v) != valueRefLen || v[0] != valueRefVersion {
		return r, false
	}
	return valueRef{
		file:   binary.BigEndian.Uint64(v[1:]),
		offset: binary.BigEndian.Uint32(v[9:]),
		size:   binary.BigEndian.Uint32(v[13:]),
		head:   binary.BigEndian.Uint32(v[17:]),
	}, true
}

// useValueLog reports whether a commit's large batches, largeBytes in total, go to the value log.
// If so, the caller must hold valueLog.commits until the commit is applied to Pebble.
func (s *Store) useValueLog(largeBytes int) (bool, error) {
	if largeBytes == 0 || s.opts.ApartBytes == 0 && largeBytes < minValueLogCommit {
		return false, nil
	}
	return true, s.raiseFormat(formatValues)
}

// largeBytes returns the size of a batch that is eligible for the value log, or 0.
func (s *Store) largeBytes(b []byte) int {
	if least := cmp.Or(s.opts.ApartBytes, minValueLogBytes); len(b) < least {
		return 0
	}
	return len(b)
}

// setData stores a batch under its data key. If apart is set, a large batch goes to the value log,
// which must be synced before b is applied.
func (s *Store) setData(b *pebble.Batch, p base.PartitionID, at base.Offset, batch []byte, apart bool) error {
	if !apart || s.largeBytes(batch) == 0 {
		op := b.SetDeferred(keys.EntryLen, len(batch))
		keys.PutEntry(op.Key, keys.KindData, p, at)
		copy(op.Value, batch)
		return op.Finish()
	}
	ref, err := s.values.write(batch)
	if err != nil {
		return s.fail(err)
	}
	op := b.SetDeferred(keys.EntryLen, valueRefLen)
	keys.PutEntry(op.Key, keys.KindData, p, at)
	ref.put(op.Value)
	if err := op.Finish(); err != nil {
		return err
	}
	op = b.SetDeferred(keys.ValueLen, 0)
	keys.PutValue(op.Key, ref.file, p, at)
	return op.Finish()
}

func (l *valueLog) corrupt(r *valueRef, cause error) error {
	return fmt.Errorf("%w: %d bytes at %d of %s: %w", ErrCorrupt, r.size, r.offset, l.path(r.file), cause)
}
