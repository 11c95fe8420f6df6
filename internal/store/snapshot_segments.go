package store

import (
	"bufio"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	iofs "io/fs"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/volume"
)

// A ShardReceiver keeps a shard's segments in the directory StagedRoot/shard.segments. Each segment
// is a numbered subdirectory of sstables, and counts once the file segmentsJournal lists it. Earlier
// versions delete the directory when they open the store.
//
// The journal is a sequence of frames, as in a stream, and ends before the first invalid one:
//
//	kind  body
//	1     uvarint version (1), uvarint replica. The first frame.
//	2     segment: uvarint number, applied index, partition, log start offset, restart, layer, bytes,
//	      records, stream bytes, sstable count for each of stagedKinds but the last; holding
const (
	segmentsSuffix  = ".segments"
	segmentsJournal = "journal"
	segmentsVersion = 1

	journalHead    byte = 1
	journalSegment byte = 2
)

// segment is a durably staged part of one partition: a range of batches, or of a pass over its rows.
type segment struct {
	number    uint64
	applied   base.RaftIndex // of the View from which it was read
	partition base.PartitionID
	logStart  base.Offset // in that View
	restart   bool        // the partition's earlier segments are discarded
	// layer is 0 for batches, or else the number of the pass. The sstables of a layer do not overlap.
	layer          int
	bytes, records uint64 // of its batches
	streamBytes    int64
	tables         [len(stagedKinds)]int
	// holding includes this segment. If it is empty, the segment only discards the earlier ones.
	holding holding
}

func (x *segment) appendTo(b []byte) []byte {
	restart := uint64(0)
	if x.restart {
		restart = 1
	}
	b = binfmt.AppendUvarints(b, x.number, uint64(x.applied), uint64(x.partition), uint64(x.logStart), restart, uint64(x.layer),
		x.bytes, x.records, uint64(x.streamBytes))
	for _, n := range x.tables[:stagedKindsV2] {
		b = binfmt.AppendUvarints(b, uint64(n))
	}
	return x.holding.appendTo(b)
}

func (x *segment) decode(b []byte) bool {
	d := binfmt.NewDecoder(b)
	x.number, x.applied = d.UvarintUpTo(math.MaxInt64), base.RaftIndex(d.Uvarint())
	x.partition, x.logStart = base.PartitionID(d.Uvarint()), d.Offset()
	x.restart, x.layer = d.UvarintUpTo(1) == 1, int(d.UvarintUpTo(maxRowPasses))
	x.bytes, x.records, x.streamBytes = d.UvarintUpTo(math.MaxInt64), d.UvarintUpTo(math.MaxInt64), int64(d.UvarintUpTo(math.MaxInt64))
	for i := range stagedKindsV2 {
		x.tables[i] = int(d.UvarintUpTo(math.MaxInt32))
	}
	x.holding.decode(&d)
	return d.Done()
}

// segments is the set of a shard's segments. It is guarded by shard.staging.
type segments struct {
	s       *Store
	dir     string
	replica base.ReplicaID // for which they were received
	applied base.RaftIndex // the highest of any segment
	next    uint64         // number of the next segment
	live    map[base.PartitionID][]segment
	journal vfs.File  // nil until open is called
	end     io.Writer // appends to journal
}

func (s *Store) newSegments(id base.ShardID, replica base.ReplicaID) *segments {
	dir := s.fs.PathJoin(s.opts.Dir, db.StagedRoot, fmt.Sprint(uint64(id), segmentsSuffix))
	return &segments{s: s, dir: dir, replica: replica, live: make(map[base.PartitionID][]segment)}
}

// readSegments returns a shard's segments. Segments can be received again, so it returns none if any
// is missing, and ignores the corrupt end of a journal.
func (s *Store) readSegments(id base.ShardID) (_ *segments, err error) {
	all := s.newSegments(id, 0)
	file, err := s.fs.Open(s.fs.PathJoin(all.dir, segmentsJournal))
	if errors.Is(err, iofs.ErrNotExist) {
		return all, nil
	}
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	if err := all.replay(bufio.NewReader(file)); !errors.Is(err, storetype.ErrCorrupt) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return nil, err
	}
	for _, x := range all.sorted() {
		for _, path := range tablePaths(s, all.dirOf(x.number), x.tables) {
			if _, err := s.fs.Stat(path); errors.Is(err, iofs.ErrNotExist) {
				return s.newSegments(id, 0), nil
			} else if err != nil {
				return nil, err
			}
		}
	}
	return all, nil
}

// checkSegmentsTime limits dropUnreadable, for which the sender waits only a few minutes.
const checkSegmentsTime = time.Minute

// dropUnreadable forgets the segments of each partition of which Pebble could not ingest an sstable.
// Segments may be hours old, and once Raft has accepted a snapshot that has them, a failed install fails
// the node on every start. Other corruption is found after the install, as in any sstable.
func (all *segments) dropUnreadable() error {
	s := all.s
	deadline := s.opts.Clock.Now().Add(checkSegmentsTime)
	for _, x := range all.sorted() {
		for _, path := range tablePaths(s, all.dirOf(x.number), x.tables) {
			if all.live[x.partition] == nil || s.opts.Clock.Now().After(deadline) {
				break
			}
			f, err := s.fs.Open(path)
			if err != nil {
				return err
			}
			if err := s.checkTable(f); err != nil {
				s.opts.Logger.Warn("staged shard data is unreadable; receiving it again", "file", path, "err", err)
				delete(all.live, x.partition)
			}
		}
	}
	return nil
}

// replay reads a journal up to its first error, which is io.ErrUnexpectedEOF at its end.
func (all *segments) replay(r io.Reader) error {
	f := frameReader{r: r, last: journalSegment}
	kind, body, err := f.frame()
	if err != nil {
		return err
	}
	d := binfmt.NewDecoder(body)
	if kind != journalHead || d.Uvarint() != segmentsVersion {
		return f.corrupt("unknown journal version")
	}
	all.replica = base.ReplicaID(d.Uvarint())
	for {
		kind, body, err = f.frame()
		if err != nil {
			return err
		}
		var x segment
		if kind != journalSegment || !x.decode(body) {
			return f.corrupt("malformed segment")
		}
		all.add(x)
	}
}

// add adds a segment in memory, and returns the numbers of the segments that are no longer needed.
func (all *segments) add(x segment) (dead []uint64) {
	all.applied, all.next = max(all.applied, x.applied), x.number+1
	live := all.live[x.partition]
	if n := len(live); x.restart || n > 0 && x.logStart > live[n-1].logStart {
		live = slices.DeleteFunc(live, func(old segment) bool {
			gone := x.restart || old.layer == 0 && old.holding.end() <= x.logStart
			if gone {
				dead = append(dead, old.number)
			}
			return gone
		})
	}
	if x.holding.end() == 0 {
		delete(all.live, x.partition)
		return append(dead, x.number)
	}
	all.live[x.partition] = append(live, x)
	return dead
}

// sorted returns the live segments in the order of their arrival.
func (all *segments) sorted() []segment {
	out := slices.Concat(slices.Collect(maps.Values(all.live))...)
	slices.SortFunc(out, func(a, b segment) int { return cmp.Compare(a.number, b.number) })
	return out
}

func (all *segments) dirOf(number uint64) string {
	return all.s.fs.PathJoin(all.dir, strconv.FormatUint(number, 10))
}

// open prepares for append. It replaces the journal, which may have a torn end, and deletes the files
// of interrupted segments.
func (all *segments) open() error {
	if all.journal != nil {
		return nil
	}
	fs := all.s.fs
	if err := diskfs.MakeDir(fs, all.dir); err != nil {
		return err
	}
	var out bytes.Buffer
	w := frameWriter{w: &out}
	err := w.frame(journalHead, binfmt.AppendUvarints(newFrame(nil), segmentsVersion, uint64(all.replica)))
	wanted := map[string]bool{segmentsJournal: true}
	for _, x := range all.sorted() {
		err = errors.Join(err, w.frame(journalSegment, x.appendTo(newFrame(nil))))
		wanted[fs.PathBase(all.dirOf(x.number))] = true
	}
	if err != nil {
		return err
	}
	name := fs.PathJoin(all.dir, segmentsJournal)
	if err := all.s.writeStagedFile(name+db.UnfinishedSuffix, out.Bytes()); err != nil {
		return err
	}
	if err := fs.Rename(name+db.UnfinishedSuffix, name); err != nil {
		return err
	}
	if err := diskfs.SyncDir(fs, all.dir); err != nil {
		return err
	}
	journal, err := fs.OpenReadWrite(name, volume.StageCategory) // Windows cannot rename an open file
	if err != nil {
		return err
	}
	all.journal, all.end = journal, io.NewOffsetWriter(journal, int64(out.Len()))
	names, err := fs.List(all.dir)
	for _, name := range names {
		if !wanted[name] {
			err = errors.Join(err, fs.RemoveAll(fs.PathJoin(all.dir, name)))
		}
	}
	return err
}

// append durably adds a segment whose sstables are synced, and deletes the segments that it makes
// obsolete. After an error, only close may be called.
func (all *segments) append(x segment) error {
	if err := diskfs.SyncDir(all.s.fs, all.dirOf(x.number)); err != nil {
		return err
	}
	if err := (&frameWriter{w: all.end}).frame(journalSegment, x.appendTo(newFrame(nil))); err != nil {
		return err
	}
	err := all.journal.Sync()
	if err != nil {
		return err
	}
	for _, number := range all.add(x) {
		err = errors.Join(err, all.s.fs.RemoveAll(all.dirOf(number)))
	}
	return err
}

func (all *segments) close() error {
	if all.journal == nil {
		return nil
	}
	return all.journal.Close()
}

// remove durably deletes the directory.
func (all *segments) remove() error {
	if _, err := all.s.fs.Stat(all.dir); errors.Is(err, iofs.ErrNotExist) {
		return nil
	}
	if err := all.s.fs.RemoveAll(all.dir); err != nil {
		return err
	}
	return diskfs.SyncDir(all.s.fs, all.s.fs.PathDir(all.dir))
}

// wanted reports whether the segments' replica exists and is still behind them.
func (all *segments) wanted(sh *shard) (bool, error) {
	if len(all.live) == 0 || base.RaftIndex(sh.applied.Load()) >= all.applied {
		return false, nil
	}
	replicas, err := all.s.ReplicasOf(sh.id)
	return slices.Contains(replicas, storetype.LogReplica{Shard: sh.id, Replica: all.replica}), err
}

// segmentsShard returns the shard to which a directory of segments belongs.
func (s *Store) segmentsShard(dir string) (id base.ShardID, ok bool) {
	name, ok := strings.CutSuffix(s.fs.PathBase(dir), segmentsSuffix)
	n, err := strconv.ParseUint(name, 10, 64)
	return base.ShardID(n), ok && err == nil
}

// sweepSegments deletes the segments that are no longer wanted and that no ShardReceiver is using. That
// includes their links in a snapshot that Raft ignored and the replica has passed. It only logs an error,
// because the next call tries again.
func (s *Store) sweepSegments() {
	err := s.eachStaged(func(dir string, id base.ShardID, applied base.RaftIndex, snapshot bool) error {
		if of, ok := s.segmentsShard(dir); ok {
			id = of
		} else if !snapshot {
			return nil
		}
		sh, err := s.shard(id)
		if err != nil {
			return err
		}
		if snapshot && applied < base.RaftIndex(sh.applied.Load()) {
			return s.fs.RemoveAll(dir)
		}
		if snapshot || !sh.staging.TryLock() {
			return nil
		}
		defer sh.staging.Unlock()
		all, err := s.readSegments(id)
		if err != nil {
			return err
		}
		if wanted, err := all.wanted(sh); err != nil || wanted {
			return err
		}
		return all.remove()
	})
	if err != nil {
		s.opts.Logger.Warn("removing staged shard data failed", "err", err)
	}
}
