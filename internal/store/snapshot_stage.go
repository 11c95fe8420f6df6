package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/producers"
)

// stager validates one stream and writes its contents to sstables outside the database.
type stager struct {
	r   *ShardReceiver
	s   *Store
	f   *frameReader
	dir string // directory of the sstables
	rec stagedRecord

	isSegment bool
	sender    uint64 // of a segment
	fresh     bool   // nothing was staged at this index before

	tables   [len(stagedKinds)]tableSequence
	batches  uint64
	settings int
	setting  string // name of the last setting

	// The remaining fields describe the current partition.
	part   segment // what the stream has of it; restart is set unless it continues a prefix
	state  layout.PartitionState
	shift  uint64      // added to the cumulative bytes of its index entries
	marker base.Offset // its aborted transactions so far have markers up to this offset
	row    []byte      // its last row key
	rows   bool        // it has rows
	share  []byte      // its last key of keys.KindShare
}

func (g *stager) run() (err error) {
	sh := g.r.sh
	if err := g.head(sh.id); err != nil {
		return err
	}
	if have := max(base.RaftIndex(sh.applied.Load()), g.r.held.applied); g.rec.applied < have {
		return fmt.Errorf("%w: shard %d already has data as of index %d, but the snapshot is at index %d", ErrAppliedRegressed, sh.id, have, g.rec.applied)
	}
	g.rec.transacts = g.f.transacts()
	seal := g.sealSnapshot
	// A snapshot is staged under a temporary name, and gets its final name only when it is complete. After a crash, a
	// partial snapshot therefore cannot be installed.
	g.dir = g.s.stagedDir(sh.id, g.rec.applied) + db.UnfinishedSuffix
	if g.isSegment {
		if err := g.r.segments.open(); err != nil {
			return err
		}
		seal, g.dir = g.sealSegment, g.r.segments.dirOf(g.r.segments.next)
	}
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
			// The next Open, or the next segment, removes any leftovers.
			_ = g.s.fs.RemoveAll(g.dir)
		}
	}()
	for end := false; !end; {
		end, err = g.frame()
		if err != nil {
			return err
		}
	}
	return seal()
}

// finishTables syncs the sstables and returns their counts.
func (g *stager) finishTables() (counts [len(stagedKinds)]int, err error) {
	for i := range g.tables {
		if err := g.tables[i].finish(); err != nil {
			return counts, err
		}
		counts[i] = g.tables[i].tables
	}
	return counts, nil
}

func (g *stager) sealSegment() (err error) {
	x := g.part
	x.holding.sender = g.sender
	// A segment does exactly one of three things: it discards a prefix, adds batches, or adds part of a pass over the
	// rows.
	forgets, hasBatches, hasPass := len(g.rec.partitions) == 0, g.batches > 0, x.layer > 0
	switch {
	case forgets && !x.restart, !forgets && hasPass == hasBatches, g.rows && !hasPass:
		return g.f.corrupt("segment must have either batches or a pass over rows")
	}
	x.tables, err = g.finishTables()
	if err != nil {
		return err
	}
	if err := g.r.checkHeld(); err != nil {
		return err
	}
	x.number, x.applied, x.logStart, x.streamBytes = g.r.segments.next, g.rec.applied, g.state.LogStart, g.f.read
	g.r.held.applied, g.r.held.partitions[x.partition] = x.applied, x.holding
	return g.r.segments.append(x)
}

func (g *stager) sealSnapshot() (err error) {
	sh := g.r.sh
	if g.rec.shares != g.f.shares { // no checksum covers the version
		return g.f.corrupt("version does not match the shard's settings")
	}
	if err := g.endPartition(); err != nil {
		return err
	}
	// Without prefixes, one ingestion installs the whole snapshot, so it can also set the applied index. With prefixes
	// there are several steps, and the last one sets it; see importer.merge.
	if len(g.rec.merged) == 0 {
		rec := layout.ShardRecord{Applied: g.rec.applied}
		if err := g.table(keys.KindShard).set(keys.Shard(keys.KindShard, sh.id), rec.Encode()); err != nil {
			return err
		}
	}
	g.rec.tables, err = g.finishTables()
	if err != nil {
		return err
	}
	sh.mu.Lock() // excludes a concurrent InstallShard or RemoveShard
	defer sh.mu.Unlock()
	if err := g.r.checkHeld(); err != nil {
		return err
	}
	final := g.s.stagedDir(sh.id, g.rec.applied)
	// An earlier transfer has already staged a snapshot at this index. Raft may be about to install it, so it stays.
	if _, err := g.s.fs.Stat(final); err == nil {
		return g.s.fs.RemoveAll(g.dir)
	}
	g.fresh = true
	return g.s.seal(g.dir, final, &g.rec)
}

// endPartition completes a snapshot's current partition. If that continues a prefix, it links the
// prefix's segments, so that the snapshot and the segments can be deleted independently.
func (g *stager) endPartition() error {
	if len(g.rec.partitions) == 0 || g.part.restart {
		return nil
	}
	h := &g.part.holding
	if h.end() != g.state.Next {
		return g.f.corrupt("batches of partition %d end at %d, but the partition at %d", g.part.partition, h.end(), g.state.Next)
	}
	m := mergedPartition{id: g.part.partition, installed: h.installed, installedPosition: h.installedPosition,
		state: g.state, bytes: g.part.bytes, records: g.part.records}
	m.state.CompactedTo = min(h.compactedTo, h.end())
	m.state.BytesTotal = max(m.state.BytesTotal, h.last.BytesTotal)
	for _, x := range g.r.segments.live[m.id] {
		m.bytes, m.records = m.bytes+x.bytes, m.records+x.records
		for _, path := range tablePaths(g.s, g.r.segments.dirOf(x.number), x.tables) {
			if err := vfs.LinkOrCopy(g.s.fs, path, g.s.fs.PathJoin(g.dir, layerTableName(x.layer, g.rec.layers[x.layer]))); err != nil {
				return err
			}
			g.rec.layers[x.layer]++
		}
	}
	g.rec.merged = append(g.rec.merged, m)
	return nil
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
	d := binfmt.NewDecoder(body)
	g.rec.shard = base.ShardID(d.Uvarint())
	g.rec.applied = base.RaftIndex(d.UvarintUpTo(math.MaxUint64 - 1))
	g.isSegment = kind == frameSegment
	if g.isSegment {
		g.sender = d.Uvarint()
	}
	if kind != frameHead && !g.isSegment || !d.Done() {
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
	if !g.expects(kind) {
		return false, g.f.corrupt("unexpected frame of kind %d", kind)
	}
	d := binfmt.NewDecoder(body)
	switch kind {
	case framePartition, frameResume:
		var p streamPartition
		if !p.decode(kind, body) {
			return false, g.f.corrupt("malformed partition frame")
		}
		return false, g.partition(&p)
	case frameBatches:
		for d.Len() > 0 {
			var x streamBatch
			if !x.next(&d) {
				return false, g.f.corrupt("malformed batch of partition %d", g.part.partition)
			}
			if err := g.batch(&x); err != nil {
				return false, err
			}
		}
		return false, nil
	case frameAborted:
		for d.Len() > 0 {
			var x streamAborted
			if !x.next(&d) {
				return false, g.f.corrupt("malformed aborted transaction of partition %d", g.part.partition)
			}
			if err := g.aborted(&x); err != nil {
				return false, err
			}
		}
		return false, nil
	case frameRows, frameShares:
		stage := g.rowOf
		if kind == frameShares {
			stage = g.shareKey
		}
		for d.Len() > 0 {
			var x streamRow
			if !x.next(&d) {
				return false, g.f.corrupt("malformed key of partition %d", g.part.partition)
			}
			if err := stage(&x); err != nil {
				return false, err
			}
		}
		return false, nil
	case framePass:
		stable, cursor := d.Offset(), bytes.Clone(d.Bytes())
		rows := &g.part.holding.rows
		if !d.Done() || !rows.canAdvance() || len(cursor) > 0 && (cursor[0] != keys.RowCommitted || bytes.Compare(cursor, g.row) <= 0) {
			return false, g.f.corrupt("invalid end of the rows of partition %d", g.part.partition)
		}
		rows.advance(stable, cursor)
		g.part.layer = rows.passes
		return false, nil
	case frameForget:
		g.part = segment{partition: base.PartitionID(d.Uvarint()), restart: true}
		if !d.Done() {
			return false, g.f.corrupt("malformed partition id")
		}
		return false, nil
	case frameSetting:
		name, value := string(d.Bytes()), d.Bytes()
		if !d.Done() {
			return false, g.f.corrupt("malformed setting")
		}
		if g.settings > 0 && name <= g.setting {
			return false, g.f.corrupt("setting %q follows %q", name, g.setting)
		}
		g.settings, g.setting = g.settings+1, name
		g.rec.shares = g.rec.shares || name == sharesSetting
		return false, g.table(keys.KindShardSetting).set(keys.ShardSetting(g.rec.shard, name), value)
	default:
		partitions, batches := d.Uvarint(), d.Uvarint()
		if !d.Done() || partitions != uint64(len(g.rec.partitions)) || batches != g.batches {
			return false, g.f.corrupt("stream has %d partitions and %d batches, but its end frame says %d and %d",
				len(g.rec.partitions), g.batches, partitions, batches)
		}
		return true, nil
	}
}

// expects reports whether a frame of the given kind may come next.
func (g *stager) expects(kind byte) bool {
	begun := len(g.rec.partitions) > 0
	switch kind {
	case framePartition, frameResume:
		return !g.isSegment || !begun
	case frameBatches, frameAborted, frameRows:
		return begun && g.part.layer == 0
	case frameShares:
		return begun && !g.isSegment
	case framePass:
		return g.isSegment && begun && !g.part.restart && g.part.layer == 0
	case frameForget:
		return g.isSegment && !begun
	case frameSetting:
		return !g.isSegment
	}
	return kind == frameEnd
}

func (g *stager) partition(p *streamPartition) error {
	if err := g.endPartition(); err != nil {
		return err
	}
	if err := g.state.Decode(p.state); err != nil || g.state.Shard != g.rec.shard {
		return g.f.corrupt("state of partition %d is malformed or belongs to another shard (%d)", p.id, g.state.Shard)
	}
	// An earlier version must not install a state that tracks the last record. The format is therefore raised before
	// the staged snapshot is complete, and that version no longer opens the directory.
	if g.state.TracksLast {
		if err := g.s.RaiseFormat(db.FormatLastRecords); err != nil {
			return err
		}
	}
	if len(g.rec.partitions) > 0 && p.id <= g.part.partition {
		return g.f.corrupt("partition %d follows %d", p.id, g.part.partition)
	}
	if len(p.producers) > 0 {
		if _, err := new(producers.Table).Decode(p.producers); err != nil {
			return g.f.corrupt("malformed producer snapshot of partition %d", p.id)
		}
	}
	h := noHolding()
	// The sender omits the batches that this replica has reported, whether installed or staged by an interrupted
	// transfer. If the stream did not continue exactly at their end, the partition would have a gap or an overlap.
	if p.from > 0 {
		h = g.r.held.partitions[p.id]
		if h.end() != p.from {
			return g.f.corrupt("partition %d resumes at offset %d, but its prefix ends at %d", p.id, p.from, h.end())
		}
	}
	h.extendFrom(g.state.CompactedTo)
	g.part = segment{partition: p.id, restart: p.from == 0, holding: h}
	g.shift, g.marker, g.row, g.rows, g.share = 0, p.from-1, nil, false, nil
	g.rec.partitions = append(g.rec.partitions, p.id)
	if g.isSegment {
		return nil
	}
	var err error
	if p.from == 0 { // otherwise InstallShard writes them
		err = errors.Join(
			g.table(keys.KindMember).set(keys.Member(g.rec.shard, p.id), []byte{layout.MemberVersion}),
			g.table(keys.KindState).set(keys.Partition(keys.KindState, p.id), p.state),
		)
	}
	if len(p.producers) > 0 {
		err = errors.Join(err, g.table(keys.KindProducers).set(keys.Partition(keys.KindProducers, p.id), p.producers))
	}
	return err
}

func (g *stager) aborted(x *streamAborted) error {
	var e layout.Aborted
	if err := e.Decode(x.record); err != nil || e.First > x.marker || x.marker <= g.marker || x.marker >= g.part.holding.end() {
		return g.f.corrupt("invalid aborted transaction of partition %d from %d to %d (previous marker %d, batches end at %d): %v",
			g.part.partition, e.First, x.marker, g.marker, g.part.holding.end(), err)
	}
	g.marker = x.marker
	return g.table(keys.KindAborted).set(keys.Entry(keys.KindAborted, g.part.partition, x.marker), x.record)
}

// rowOf validates and stages one key of keys.KindRows.
func (g *stager) rowOf(x *streamRow) error {
	valid := g.rows != (len(x.key) == 0) // the RowsState comes first
	if g.isSegment {
		valid = len(x.key) > 0 && x.key[0] == keys.RowCommitted && bytes.Compare(x.key, g.part.holding.rows.cursor) >= 0
	}
	if !valid || g.rows && bytes.Compare(x.key, g.row) <= 0 {
		return g.f.corrupt("row %x of partition %d follows %x", x.key, g.part.partition, g.row)
	}
	if err := checkStoredRow(x.key, x.value, max(g.state.Next, g.part.holding.end())); err != nil {
		return g.f.corrupt("row %x of partition %d: %v", x.key, g.part.partition, err)
	}
	var state layout.RowsState
	if len(x.key) == 0 && !g.part.restart && state.Decode(x.value) == nil {
		state.Swept = 0 // the prefix may have rows below the log start offset
		x.value = state.Encode()
	}
	g.row, g.rows = append(g.row[:0], x.key...), true
	return g.table(keys.KindRows).set(append(keys.Partition(keys.KindRows, g.part.partition), x.key...), x.value)
}

// shareKey validates and stages one key of keys.KindShare.
func (g *stager) shareKey(x *streamRow) error {
	key := append(keys.Partition(keys.KindShare, g.part.partition), x.key...)
	if _, ok := keys.ShareGroup(key); !ok || bytes.Compare(key, g.share) <= 0 {
		return g.f.corrupt("key %x of a share group is malformed, or does not follow %x", key, g.share)
	}
	g.share = key
	return g.table(keys.KindShare).set(key, x.value)
}

// checkStoredRow validates a key of keys.KindRows, without the partition prefix, and its value, for a partition that
// ends at offset end.
func checkStoredRow(key, value []byte, end base.Offset) error {
	if len(key) == 0 {
		var s layout.RowsState
		if err := s.Decode(value); err != nil || s.Lost || s.Built != s.End || s.Changed > end {
			return cmp.Or(err, layout.ErrRowsState)
		}
		return nil
	}
	if key[0] != keys.RowCommitted {
		if err := newRowLocks().load(key, value); err != nil || key[0] == keys.RowReads {
			return err
		}
	}
	var r layout.Row
	if err := r.Decode(value); err != nil || r.Offset >= end || r.VisibleAt >= end {
		return cmp.Or(err, layout.ErrRow)
	}
	return nil
}

func (g *stager) batch(x *streamBatch) error {
	bad := func(format string, args ...any) error {
		return g.f.corrupt("batch at offset %d of partition %d: %s", x.at, g.part.partition, fmt.Sprintf(format, args...))
	}
	var e layout.IndexEntry
	if err := e.Decode(x.entry); err != nil {
		return bad("%v", err)
	}
	if e.Txn != layout.TxnNone && !g.f.transacts() {
		return bad("transactional batch in a stream without transactions")
	}
	e.ImplyPosition(x.at)
	// For a tiered batch, the stream has only the reference into the bucket, so there is no batch to verify.
	ref, remote := layout.DecodeRemoteRef(x.data)
	matches := int64(e.Size) == int64(ref.Size) && ref.Segment.End > e.LastOffset(x.at)
	if remote {
		if err := g.s.RaiseFormat(db.FormatRemote); err != nil {
			return err
		}
	} else if h, err := recordbatch.Verify(x.data); err != nil {
		return bad("%v", err)
	} else {
		matches = e.LastOffsetDelta == h.LastOffsetDelta && e.Records == h.NumRecords && int(e.Size) == len(x.data)
	}
	switch {
	case !matches:
		return bad("index entry does not match the batch")
	case x.at < g.part.holding.end() || x.at > math.MaxInt64-base.Offset(e.LastOffsetDelta)-1:
		return bad("previous batch ends at %d", g.part.holding.end())
	case e.Position <= g.part.holding.last.Position && e.Position > 0 || e.Position > g.rec.applied:
		return bad("position %d is out of order (previous %d, applied index %d)", e.Position, g.part.holding.last.Position, g.rec.applied)
	}
	if !g.part.restart {
		g.rebase(x, &e)
	}
	g.part.holding.add(x.at, &e)
	g.part.bytes, g.part.records = g.part.bytes+uint64(e.Size), g.part.records+uint64(e.Records)
	g.batches++
	return errors.Join(
		g.table(keys.KindData).set(keys.Position(g.part.partition, e.Position), x.data),
		g.table(keys.KindIndex).set(keys.Entry(keys.KindIndex, g.part.partition, x.at), x.entry),
	)
}

// rebase adjusts the index entry of a batch that follows a prefix, so that the cumulative bytes and the
// timestamp bound do not decrease. Both depend on what the replica that wrote them has compacted.
func (g *stager) rebase(x *streamBatch, e *layout.IndexEntry) {
	h, was := &g.part.holding, *e
	if least := h.last.BytesTotal + uint64(e.Size); g.part.bytes == 0 && e.BytesTotal < least {
		g.shift = least - e.BytesTotal
	}
	e.BytesTotal += g.shift
	if x.at/timeBlock == h.at/timeBlock {
		e.MaxTimestamp = max(e.MaxTimestamp, h.last.MaxTimestamp)
	}
	if *e != was {
		x.entry = e.AppendTo(nil)
	}
}
