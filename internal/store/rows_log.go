package store

import (
	"errors"
	"hash/maphash"
	"maps"
	"runtime"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// rowClocks is for how many groups of rows it is known when one of them was written last.
const rowClocks = 1 << 16

// rowsBytesMax is how many bytes of rows the batches of one Append may bring, and those of one
// transaction: a commit has them in memory, and the database takes no more than 4 GiB at once. In a replicated
// partition all replicas have to refuse the same, so that it cannot change there without a new command.
const rowsBytesMax = 256 << 20

// rowAt is what the commit leader compares of a row. The offset is -1 if there is none.
type rowAt struct {
	offset  base.Offset
	deleted bool
}

// differs tells whether a row is another than one that was read at an offset, -1 if there was none. A trim
// takes rows away and is no reason to decide anew.
func (r rowAt) differs(was, logStart base.Offset) bool {
	now := r.offset
	if r.deleted || now < logStart {
		now = -1
	}
	return now != was && (now >= 0 || was >= logStart)
}

// noRow stands for a row that is not there.
var noRow = rowAt{offset: -1}

// rowLog knows when rows were written, so that the commit leader need not read the disk to learn whether a row
// has changed since somebody read it; and what the present commit has written, which the disk does not show
// yet. It belongs to the leader, but for clock and decompressors.
type rowLog struct {
	clock   atomic.Uint64     // the last commit with rows that was applied; the first one is 2
	writing bool              // the present commit has rows
	now     map[rowName]rowAt // which ones
	// written has clocks by a part of the hash: no row with that was written behind it.
	written []uint64
	clocks  int // rowClocks, but for tests

	seed  [2]maphash.Seed
	cache rowCache
	key   []byte // of the row that is being written
	value []byte // of one that is compared

	// decompressors has one for each processor, for the callers of Append; it is never closed.
	decompressors      chan *recordbatch.Decompressor
	leaderDecompressor recordbatch.Decompressor

	piece    int           // pieceWriteBytes, but for tests: of rows that buildRows makes at once
	bytesMax int           // rowsBytesMax, but for tests
	bytes    int           // of rows that the present commit has
	open     map[int64]int // bytes of a producer's open transaction, as far as it was written since Open
}

// rowName stands for the key of a row while a commit is made. If two had the same, one would be taken for the
// other: so it has 128 bits, and seeds that nobody knows.
type rowName struct {
	partition base.PartitionID
	hash      [2]uint64
}

func (l *rowLog) name(p base.PartitionID, key []byte) rowName {
	return rowName{p, [2]uint64{maphash.Bytes(l.seed[0], key), maphash.Bytes(l.seed[1], key)}}
}

func (l *rowLog) init() {
	l.clocks, l.piece, l.bytesMax = rowClocks, pieceWriteBytes, rowsBytesMax
	l.seed = [2]maphash.Seed{maphash.MakeSeed(), maphash.MakeSeed()}
	l.clock.Store(1)
	l.decompressors = make(chan *recordbatch.Decompressor, runtime.GOMAXPROCS(0))
	for range cap(l.decompressors) {
		l.decompressors <- new(recordbatch.Decompressor)
	}
}

// begin is called before the present commit writes its first row, or any other.
func (l *rowLog) begin() {
	if l.writing {
		return
	}
	l.writing = true
	if len(l.written) != l.clocks {
		l.now, l.written = make(map[rowName]rowAt), make([]uint64, l.clocks)
		l.allWritten(l.clock.Load())
	}
}

// allWritten notes that any row may have been written by a commit.
func (l *rowLog) allWritten(clock uint64) {
	for i := range l.written {
		l.written[i] = clock
	}
}

// lastWritten is when a row was written last, or another one.
func (l *rowLog) lastWritten(n *rowName) *uint64 { return &l.written[n.hash[0]%uint64(len(l.written))] }

// present returns what clock will be once the present commit is applied.
func (l *rowLog) present() uint64 { return l.clock.Load() + 1 }

// applied is called when a commit has been applied.
func (l *rowLog) applied() {
	l.bytes = 0
	if l.writing {
		l.writing = false
		clear(l.now)
		l.clock.Add(1)
	}
}

// forget is called when all rows of a partition are removed.
func (l *rowLog) forget(id base.PartitionID) {
	l.begin()
	l.cache.forget(l.present())
	l.allWritten(l.present())
	maps.DeleteFunc(l.now, func(n rowName, _ rowAt) bool { return n.partition == id })
}

// wrote notes what the present commit makes of a row.
func (l *rowLog) wrote(p base.PartitionID, key []byte, at rowAt) {
	l.begin()
	name := l.name(p, key)
	l.now[name] = at
	*l.lastWritten(&name) = l.present()
}

// rowNow returns what is under a key of kindRows, this commit included. read is what somebody found
// there who had a look at the clock before; asOf 0 says that nobody did.
func (s *Store) rowNow(p base.PartitionID, key []byte, asOf uint64, read rowAt) (rowAt, error) {
	l := &s.rows
	if len(l.written) > 0 {
		name := l.name(p, key)
		if at, ok := l.now[name]; ok {
			return at, nil
		}
		if asOf > 0 && asOf >= *l.lastWritten(&name) {
			return read, nil
		}
	}
	if isRow(key) {
		if v, ok := l.cache.get(l.value[:0], key, l.clock.Load(), 0); ok {
			if l.value = v; len(v) == 0 {
				return noRow, nil
			}
			return decodeRowAt(v)
		}
	}
	return s.readRowAt(s.db, key)
}

func decodeRowAt(v []byte) (rowAt, error) {
	var row storedRow
	err := row.decode(v)
	return rowAt{row.offset, row.deleted}, rowError(err)
}

// readRowAt returns what a reader has under a key of kindRows.
func (s *Store) readRowAt(r pebble.Reader, key []byte) (at rowAt, err error) {
	v, closer, err := r.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return noRow, nil
	}
	if err != nil {
		return noRow, s.readError("a row", err)
	}
	at, err = decodeRowAt(v)
	return at, errors.Join(err, closer.Close())
}

// putRow writes a row and remembers it.
func (p *Partition) putRow(b *pebble.Batch, key []byte, r *storedRow) error {
	p.store.rows.wrote(p.id, key, rowAt{r.offset, r.deleted})
	v, err := setRow(b, key, r)
	p.cacheRow(key, v)
	return err
}

// removeRow removes a row and remembers that.
func (p *Partition) removeRow(b *pebble.Batch, key []byte) error {
	p.store.rows.wrote(p.id, key, noRow)
	p.cacheRow(key, nil)
	return b.Delete(key, nil)
}

// cacheRow is called with what the present commit makes of a row.
func (p *Partition) cacheRow(key, value []byte) {
	if !isRow(key) {
		return
	}
	l, r := &p.store.rows, p.rows.Load()
	if r.fresh {
		if r.fresh = false; r.asked.Load() {
			r.whole.Store(l.cache.all())
		}
	}
	l.cache.change(key, value, l.present(), r.whole.Load())
}
