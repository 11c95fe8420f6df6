package keymap

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math/rand/v2"
	"slices"

	"github.com/leatlog/leat/internal/base"
)

const (
	blockHeaderBytes = 4 + 4
	minBlockBytes    = 256
	maxEntryBytes    = 2*binary.MaxVarintLen64 + 8
	// The number of runs that are merged at once is within these bounds.
	minFanIn, maxFanIn = 4, 512
)

// ErrSpill is matched by every error of a temporary file.
var ErrSpill = errors.New("temporary file of the key map")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// File is an empty temporary file. Close removes it.
type File interface {
	io.WriteCloser
	io.ReaderAt
}

// layout describes the temporary files of a Map. A merge holds one block of each of fanIn runs.
type layout struct {
	create     func() (File, error)
	blockBytes int
	fanIn      int
}

func newLayout(limitBytes int64, create func() (File, error)) layout {
	buffers := limitBytes / 4
	blockBytes := max(minBlockBytes, buffers/maxFanIn)
	return layout{create, int(blockBytes), int(max(minFanIn, buffers/blockBytes))}
}

// runFile is a temporary file of sorted runs.
type runFile struct {
	layout
	file   File // nil once closed
	keyed  bool // the entries are keys rather than offsets
	salt   uint32
	bounds []int64 // run i is the blocks [bounds[i], bounds[i+1])

	blocks   int64  // written
	block    []byte // the next block
	previous uint64 // hi of the last entry in block
}

func (l layout) newFile(keyed bool) (*runFile, error) {
	file, err := l.create()
	if err != nil {
		return nil, spillError(err)
	}
	return &runFile{
		layout: l, file: file, keyed: keyed, salt: rand.Uint32(), bounds: []int64{0},
		block: make([]byte, blockHeaderBytes, l.blockBytes),
	}, nil
}

func spillError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", ErrSpill, err)
}

func (f *runFile) runs() int { return len(f.bounds) - 1 }

// writeRun sorts entries in place, and appends them as one run.
func (f *runFile) writeRun(entries []entry) error {
	slices.SortFunc(entries, compareEntries)
	for _, e := range entries {
		if err := f.add(e); err != nil {
			return err
		}
	}
	return f.endRun()
}

// add appends an entry to the current run. Entries must ascend.
func (f *runFile) add(e entry) error {
	if len(f.block)+maxEntryBytes > f.blockBytes {
		if err := f.flush(); err != nil {
			return err
		}
	}
	f.block = binary.AppendUvarint(f.block, e.hi-f.previous)
	f.previous = e.hi
	if f.keyed {
		f.block = binary.AppendUvarint(binary.BigEndian.AppendUint64(f.block, e.lo), uint64(e.next))
	}
	return nil
}

func (f *runFile) endRun() error {
	err := f.flush()
	f.bounds = append(f.bounds, f.blocks)
	return err
}

// flush writes the current block, unless it is empty.
func (f *runFile) flush() error {
	if len(f.block) == blockHeaderBytes {
		return nil
	}
	b := f.block[:f.blockBytes]
	clear(b[len(f.block):])
	binary.BigEndian.PutUint32(b[4:], uint32(len(f.block)-blockHeaderBytes))
	binary.BigEndian.PutUint32(b, f.checksum(f.blocks, b))
	f.block, f.previous = b[:blockHeaderBytes], 0
	f.blocks++
	_, err := f.file.Write(b)
	return spillError(err)
}

func (f *runFile) checksum(n int64, block []byte) uint32 {
	return crc32.Update(f.salt+uint32(n), castagnoli, block[4:])
}

// readBlock reads block n into buf, and returns its verified entries.
func (f *runFile) readBlock(n int64, buf []byte) ([]byte, error) {
	if got, err := f.file.ReadAt(buf, n*int64(f.blockBytes)); got < len(buf) {
		return nil, fmt.Errorf("%w: reading block %d: %w", ErrSpill, n, err)
	}
	length := binary.BigEndian.Uint32(buf[4:])
	if binary.BigEndian.Uint32(buf) != f.checksum(n, buf) || int64(length) > int64(len(buf)-blockHeaderBytes) {
		return nil, fmt.Errorf("%w: checksum mismatch in block %d", ErrSpill, n)
	}
	return buf[blockHeaderBytes:][:length], nil
}

// decode replaces e with its successor at the start of b, and returns the rest of b.
func (f *runFile) decode(e *entry, b []byte) (rest []byte, ok bool) {
	delta, n := binary.Uvarint(b)
	if n <= 0 || f.keyed && len(b) < n+8 {
		return nil, false
	}
	e.hi += delta
	b = b[n:]
	if !f.keyed {
		return b, true
	}
	next, n := binary.Uvarint(b[8:])
	if n <= 0 {
		return nil, false
	}
	e.lo, e.next = binary.BigEndian.Uint64(b), base.Offset(next)
	return b[8+n:], true
}

// close removes the file. It may be called again, and on nil.
func (f *runFile) close() error {
	if f == nil || f.file == nil {
		return nil
	}
	file := f.file
	f.file = nil
	return spillError(file.Close())
}
