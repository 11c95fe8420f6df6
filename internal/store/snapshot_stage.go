package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/keys"
)

// stager holds the state of one StageShard call. It validates a snapshot stream and writes the
// contents to sstables outside the database.
type stager struct {
	s   *Store
	f   *frameReader
	dir string // temporary directory of the sstables
	rec stagedRecord

	fresh bool // nothing was staged at this index before

	tables   [len(stagedKinds)]tableSequence
	batches  uint64
	at       base.PartitionID // current partition
	next     base.Offset      // lowest valid base offset of its next batch
	position base.RaftIndex   // position of its last batch
	marker   base.Offset      // marker of its last aborted transaction, or -1
	end      base.Offset      // its end offset according to its state record
	row      []byte           // its last row key
	rows     bool             // it has rows
	settings int
	setting  string // name of the last setting
}

// StageShard reads a stream written by ExportShard and durably writes it to sstables outside the
// database, without changing the shard's partitions. It returns the index to pass to InstallShard;
// fresh is false if that index was already staged. The sstables are written to disk incrementally,
// so that they do not delay other fsyncs. progress and stop are as for ExportShard.
//
// StageShard returns ErrCorrupt if the stream is corrupt, is for another shard or violates a
// partition's invariants, io.ErrUnexpectedEOF if it is truncated, ErrAppliedRegressed if it is
// older than the applied index, and ErrShardStaging if another call is staging the shard. An error
// leaves nothing behind and never fails the store.
func (s *Store) StageShard(id base.ShardID, r io.Reader, progress func(bytes int64), stop <-chan struct{}) (applied base.RaftIndex, fresh bool, err error) {
	if err := s.beginRead(); err != nil {
		return 0, false, err
	}
	defer s.endRead()
	sh, err := s.shard(id)
	if err == nil {
		err = errors.Join(sh.regressed, s.diskErr())
	}
	if err != nil {
		return 0, false, err
	}
	if !sh.staging.TryLock() {
		return 0, false, fmt.Errorf("%w: shard %d", ErrShardStaging, id)
	}
	defer sh.staging.Unlock()
	g := &stager{s: s, f: &frameReader{r: r, progress: progress, stop: stop}}
	if err := g.run(sh); err != nil {
		return 0, false, fmt.Errorf("staging shard %d: %w", id, err)
	}
	return g.rec.applied, g.fresh, nil
}

func (g *stager) run(sh *shard) (err error) {
	if err := g.head(sh.id); err != nil {
		return err
	}
	if have := base.RaftIndex(sh.applied.Load()); g.rec.applied < have {
		return fmt.Errorf("%w: shard %d has applied index %d, but the snapshot is at %d", ErrAppliedRegressed, sh.id, have, g.rec.applied)
	}
	g.rec.transacts = g.f.transacts()
	final := g.s.stagedDir(sh.id, g.rec.applied)
	g.dir = final + unfinishedSuffix
	if err := errors.Join(g.s.fs.RemoveAll(g.dir), diskfs.MakeDir(g.s.fs, g.dir)); err != nil {
		return err
	}
	for i, kind := range stagedKinds {
		g.tables[i] = tableSequence{s: g.s, dir: g.dir, kind: kind}
	}
	defer func() {
		if err != nil {
			for i := range g.tables {
				g.tables[i].abort()
			}
			// The next Open removes any leftovers.
			_ = g.s.fs.RemoveAll(g.dir)
		}
	}()
	for end := false; !end; {
		if end, err = g.frame(); err != nil {
			return err
		}
	}
	rec := shardRecord{applied: g.rec.applied}
	if err := g.table(keys.KindShard).set(keys.Shard(keys.KindShard, sh.id), rec.encode()); err != nil {
		return err
	}
	for i := range g.tables {
		if err := g.tables[i].finish(); err != nil {
			return err
		}
		g.rec.tables[i] = g.tables[i].tables
	}
	sh.mu.Lock() // excludes a concurrent InstallShard
	defer sh.mu.Unlock()
	if _, err := g.s.fs.Stat(final); err == nil {
		return g.s.fs.RemoveAll(g.dir)
	}
	g.fresh = true
	return g.s.seal(g.dir, final, &g.rec)
}

// table returns the sstable writer for a key kind.
func (g *stager) table(kind byte) *tableSequence {
	return &g.tables[slices.Index(stagedKinds[:], kind)]
}

// head reads the stream's shard and applied index.
func (g *stager) head(want base.ShardID) error {
	if err := g.f.begin(); err != nil {
		return err
	}
	kind, body, err := g.f.frame()
	if err != nil {
		return err
	}
	d := varintDecoder{b: body}
	g.rec.shard = base.ShardID(d.uvarint(math.MaxUint64))
	g.rec.applied = base.RaftIndex(d.uvarint(math.MaxUint64 - 1))
	if kind != frameHead || d.bad || len(d.b) != 0 {
		return g.f.corrupt("first frame (kind %d) is not a valid head frame", kind)
	}
	if g.rec.shard != want {
		return g.f.corrupt("stream belongs to shard %d", g.rec.shard)
	}
	return nil
}

func (g *stager) frame() (end bool, err error) {
	kind, body, err := g.f.frame()
	if err != nil {
		return false, err
	}
	d := varintDecoder{b: body}
	switch kind {
	case framePartition:
		var p streamPartition
		if !p.decode(body) {
			return false, g.f.corrupt("malformed partition frame")
		}
		return false, g.partition(&p)
	case frameBatches:
		for len(d.b) > 0 {
			var x streamBatch
			if !x.next(&d) {
				return false, g.f.corrupt("malformed batch of partition %d", g.at)
			}
			if err := g.batch(&x); err != nil {
				return false, err
			}
		}
		return false, nil
	case frameAborted:
		for len(d.b) > 0 {
			var x streamAborted
			if !x.next(&d) {
				return false, g.f.corrupt("malformed aborted transaction of partition %d", g.at)
			}
			if err := g.aborted(&x); err != nil {
				return false, err
			}
		}
		return false, nil
	case frameRows:
		for len(d.b) > 0 {
			var x streamRow
			if !x.next(&d) {
				return false, g.f.corrupt("malformed row of partition %d", g.at)
			}
			if err := g.rowOf(&x); err != nil {
				return false, err
			}
		}
		return false, nil
	case frameSetting:
		name, value := string(d.string()), d.string()
		if d.bad || len(d.b) != 0 {
			return false, g.f.corrupt("malformed setting")
		}
		if g.settings > 0 && name <= g.setting {
			return false, g.f.corrupt("setting %q follows %q", name, g.setting)
		}
		g.settings, g.setting = g.settings+1, name
		return false, g.table(keys.KindShardSetting).set(keys.ShardSetting(g.rec.shard, name), value)
	case frameEnd:
		partitions, batches := d.uvarint(math.MaxUint64), d.uvarint(math.MaxUint64)
		if d.bad || len(d.b) != 0 || partitions != uint64(len(g.rec.partitions)) || batches != g.batches {
			return false, g.f.corrupt("stream has %d partitions and %d batches, but its end frame says %d and %d",
				len(g.rec.partitions), g.batches, partitions, batches)
		}
		return true, nil
	default:
		return false, g.f.corrupt("unexpected frame of kind %d", kind)
	}
}

func (g *stager) partition(p *streamPartition) error {
	var st partitionState
	if err := st.decode(p.state); err != nil || st.shard != g.rec.shard {
		return g.f.corrupt("state of partition %d is malformed or belongs to another shard (%d)", p.id, st.shard)
	}
	if len(g.rec.partitions) > 0 && p.id <= g.at {
		return g.f.corrupt("partition %d follows %d", p.id, g.at)
	}
	if len(p.producers) > 0 {
		if _, err := new(producerTable).decode(p.producers); err != nil {
			return g.f.corrupt("malformed producer snapshot of partition %d", p.id)
		}
	}
	g.at, g.next, g.position, g.marker = p.id, 0, 0, -1
	g.end, g.row, g.rows = st.next, nil, false
	g.rec.partitions = append(g.rec.partitions, p.id)
	err := errors.Join(
		g.table(keys.KindMember).set(keys.Member(g.rec.shard, p.id), []byte{memberVersion}),
		g.table(keys.KindState).set(keys.Partition(keys.KindState, p.id), p.state),
	)
	if len(p.producers) > 0 {
		err = errors.Join(err, g.table(keys.KindProducers).set(keys.Partition(keys.KindProducers, p.id), p.producers))
	}
	return err
}

func (g *stager) aborted(x *streamAborted) error {
	var e abortedEntry
	if err := e.decode(x.record); err != nil || e.first > x.marker || x.marker <= g.marker || x.marker >= g.next {
		return g.f.corrupt("invalid aborted transaction of partition %d from %d to %d (previous marker %d, batches end at %d): %v",
			g.at, e.first, x.marker, g.marker, g.next, err)
	}
	g.marker = x.marker
	return g.table(keys.KindAborted).set(keys.Entry(keys.KindAborted, g.at, x.marker), x.record)
}

// rowOf validates and stages one key of keys.KindRows.
func (g *stager) rowOf(x *streamRow) error {
	if len(g.rec.partitions) == 0 || g.rows == (len(x.key) == 0) || g.rows && bytes.Compare(x.key, g.row) <= 0 {
		return g.f.corrupt("row %x of partition %d follows %x", x.key, g.at, g.row)
	}
	if err := checkStoredRow(x.key, x.value, max(g.end, g.next)); err != nil {
		return g.f.corrupt("row %x of partition %d: %v", x.key, g.at, err)
	}
	g.row, g.rows = append(g.row[:0], x.key...), true
	return g.table(keys.KindRows).set(append(keys.Partition(keys.KindRows, g.at), x.key...), x.value)
}

// checkStoredRow validates a key of keys.KindRows, without the partition prefix, and its value, for
// a partition that ends at offset end.
func checkStoredRow(key, value []byte, end base.Offset) error {
	if len(key) == 0 {
		var s rowsState
		if err := s.decode(value); err != nil || s.lost || s.built != s.end || s.changed > end {
			return cmp.Or(err, errRowsState)
		}
		return nil
	}
	if key[0] != rowCommitted {
		if err := newRowLocks().load(key, value); err != nil || key[0] == rowReads {
			return err
		}
	}
	var r storedRow
	if err := r.decode(value); err != nil || r.offset >= end || r.visibleAt >= end {
		return cmp.Or(err, errRow)
	}
	return nil
}

func (g *stager) batch(x *streamBatch) error {
	bad := func(format string, args ...any) error {
		return g.f.corrupt("batch at offset %d of partition %d: %s", x.at, g.at, fmt.Sprintf(format, args...))
	}
	if len(g.rec.partitions) == 0 {
		return bad("no preceding partition frame")
	}
	var e indexEntry
	if err := e.decode(x.entry); err != nil {
		return bad("%v", err)
	}
	if e.txn != txnNone && !g.f.transacts() {
		return bad("transactional batch in a stream without transactions")
	}
	e.implied(x.at)
	h, err := recordbatch.Verify(x.data)
	if err != nil {
		return bad("%v", err)
	}
	switch {
	case e.lastOffsetDelta != h.LastOffsetDelta || e.records != h.NumRecords || int(e.size) != len(x.data):
		return bad("index entry does not match the batch")
	case x.at < g.next || x.at > math.MaxInt64-base.Offset(e.lastOffsetDelta)-1:
		return bad("previous batch ends at %d", g.next)
	case e.position <= g.position && e.position > 0 || e.position > g.rec.applied:
		return bad("position %d is out of order (previous %d, applied index %d)", e.position, g.position, g.rec.applied)
	}
	g.next, g.position = e.lastOffset(x.at)+1, e.position
	g.batches++
	return errors.Join(
		g.table(keys.KindData).set(keys.Position(g.at, e.position), x.data),
		g.table(keys.KindIndex).set(keys.Entry(keys.KindIndex, g.at, x.at), x.entry),
	)
}
