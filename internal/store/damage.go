package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/integrity"
	"github.com/leatlog/leat/internal/store/keys"
)

// Damage describes a damaged file, or a partition in which a reader found an unreadable batch.
type Damage struct {
	// File is the file's path, or "" if only the partition is known.
	File string
	// Err describes the damage.
	Err error

	// spans are the keys that may be affected. For an sstable or a blob file, Damages fills them in.
	spans []keySpan
	// salvaged means that Open has replaced the file.
	salvaged bool
}

// keySpan is an inclusive range of keys.
type keySpan struct{ first, last []byte }

// partitionSpan returns a span of the partitions from one to another.
func partitionSpan(first, last base.PartitionID) keySpan {
	return keySpan{keys.Partition(keys.KindData, first), keys.Partition(keys.KindData, last)}
}

// partitionKinds are the key kinds that begin with a partition ID.
var partitionKinds = []byte{keys.KindState, keys.KindProducers, keys.KindData, keys.KindIndex, keys.KindAborted, keys.KindRows, keys.KindShare}

// Touches reports whether the damage may affect records of a partition.
func (d *Damage) Touches(id base.PartitionID) bool {
	for _, s := range d.spans {
		for _, kind := range partitionKinds {
			if bytes.Compare(s.first, keys.Partition(kind, id+1)) < 0 && bytes.Compare(s.last, keys.Partition(kind, id)) >= 0 {
				return true
			}
		}
	}
	return false
}

// damages is the damage that a store has found since Open.
type damages struct {
	record *integrity.Record
	// due is set once the record has gained an sstable or a blob file.
	due atomic.Bool
	// rewriting counts Pebble's running flushes and compactions.
	rewriting atomic.Int32
	// unreliable is set once Pebble's memory may lack keys; see tableReadFailed.
	unreliable atomic.Bool

	mu       sync.Mutex
	known    []Damage
	reported map[string]bool        // the files and partitions in known
	examined []uint64               // the value log files that examineRecordedValueFiles has read
	shards   map[base.ShardID]error // the first error of each damaged replica
}

// Damages returns the damage found since Open, in order of discovery: one for each file, and one for each partition
// with damage whose file is unknown.
func (s *Store) Damages() []Damage {
	s.damages.mu.Lock()
	known := slices.Clone(s.damages.known)
	s.damages.mu.Unlock()
	for i := range known {
		if d := &known[i]; diskfs.IsTable(d.File) {
			d.spans = s.spansOf(d.File)
		}
	}
	return known
}

// HasDamage reports whether the store has found damage that Open has not repaired.
func (s *Store) HasDamage() bool { return s.damages.first() != nil }

// first returns the first damage that is still there, or nil.
func (d *damages) first() *Damage {
	d.mu.Lock()
	defer d.mu.Unlock()
	if i := slices.IndexFunc(d.known, func(d Damage) bool { return !d.salvaged }); i >= 0 {
		return new(d.known[i])
	}
	return nil
}

// spansOf returns the key ranges of the sstables that are in a file, or that have values in it.
func (s *Store) spansOf(path string) (spans []keySpan) {
	digits, _, _ := strings.Cut(s.opts.FS.PathBase(path), ".")
	number, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || s.enter() != nil {
		return nil
	}
	defer s.endRead()
	levels, err := s.db.SSTables()
	if err != nil {
		return nil
	}
	for _, t := range slices.Concat(levels...) {
		uses := uint64(t.BackingSSTNum) == number
		for _, ref := range t.GetBlobReferenceFiles() {
			uses = uses || uint64(ref) == number
		}
		if uses {
			spans = append(spans, keySpan{t.Smallest.UserKey, t.Largest.UserKey})
		}
	}
	return spans
}

// report passes damage to OnDamage, once for each key.
func (s *Store) report(key string, d Damage) {
	s.damages.mu.Lock()
	news := !s.damages.reported[key]
	if news {
		s.damages.reported[key], s.damages.known = true, append(s.damages.known, d)
	}
	s.damages.mu.Unlock()
	if news && s.opts.OnDamage != nil && s.opened.Load() {
		s.opts.OnDamage()
	}
}

// fileDamaged records a damaged data file for the next Open. The caller may hold Pebble's locks.
func (s *Store) fileDamaged(path string, cause error) {
	name := s.opts.FS.PathBase(path)
	own := s.opts.FS.PathJoin(s.opts.Dir, integrity.RelativePath(s.opts.FS, name))
	if !integrity.IsData(name) || path != own && !strings.HasPrefix(path, s.opts.FS.PathJoin(s.opts.Dir, UploadDir)) { // which has links
		return
	}
	news := !slices.Contains(s.damages.record.Names(), name)
	if err := s.WithReserve(func() error { return s.damages.record.Add(name) }); err != nil {
		s.opts.Logger.Warn("recording a damaged file failed", "file", own, "err", err)
	} else if news && diskfs.IsTable(name) {
		s.damages.due.Store(true)
	}
	if !diskfs.IsTable(name) {
		return // the reader of the batch reports its partition
	}
	s.report(own, Damage{File: own, Err: cause})
	if s.opts.Clustered && strings.HasSuffix(name, ".sst") {
		s.stopForDamage(cause)
	}
}

// salvageDue returns ErrSalvageDue if another Open would salvage a file.
func (s *Store) salvageDue() error {
	if s.opts.Salvage && !s.opts.ReadOnly && s.damages.due.Load() {
		return ErrSalvageDue
	}
	return nil
}

// stopForDamage fails the store for a read that it cannot do without.
func (s *Store) stopForDamage(cause error) {
	if info := pebble.ExtractDataCorruptionInfo(cause); info != nil {
		cause = fmt.Errorf("%s: %w", info.Path, info.Details) // the text of the wrapper has a second line without meaning
	}
	if pebble.IsCorruptionError(cause) {
		cause = fmt.Errorf("%w: %s", storetype.ErrCorrupt, cause.Error()) // a logger would print the stack of Pebble's error
	}
	if due := s.salvageDue(); due != nil {
		cause = fmt.Errorf("%w; %w", cause, due)
	}
	_ = s.fail(cause)
}

// dataCorruption handles Pebble's event for a wrong checksum or a missing file.
func (s *Store) dataCorruption(info pebble.DataCorruptionInfo) {
	err := fmt.Errorf("%s: %w", info.Path, info.Details)
	s.fileDamaged(info.Path, err)
	if strings.HasSuffix(info.Path, ".sst") {
		s.tableReadFailed(err)
	}
}

// tableReadFailed is called on the goroutine of each failed read of an sstable, before the read returns.
//
// A compaction can take a failed read for the end of its input, and then deletes files that it has not copied. Nothing
// tells whose read has failed, so the store stops if any compaction is running. The directory is then frozen and stays
// whole, but Pebble's memory may not, so reads fail too.
func (s *Store) tableReadFailed(err error) {
	if s.damages.rewriting.Load() > 0 {
		s.stopForDamage(err)
		s.damages.unreliable.Store(true)
	}
}

// unreliable returns the store's failure if reads must not use Pebble's memory.
func (s *Store) unreliable() error {
	if s.damages.unreliable.Load() {
		return s.diskErr()
	}
	return nil
}

// blame records the sstable or blob file that an error of Pebble names, and reports whether there is one. Pebble raises
// no event for a corrupt blob file, nor for some blocks in a compaction.
func (s *Store) blame(err error) bool {
	path := integrity.DamagedTable(s.opts.FS, s.opts.Dir, err)
	if path != "" && s.damages.record != nil { // nil while Verify reads
		s.fileDamaged(path, err)
	}
	return path != ""
}

// backgroundError handles an error of Pebble's own work, which Pebble repeats at once and forever. It is a failed read or
// a lack of space, because diskfs.FailStopFS hides other write errors.
func (s *Store) backgroundError(err error) {
	switch {
	case errors.Is(err, pebble.ErrCancelledCompaction), errors.Is(err, pebble.ErrClosed):
	case errors.Is(err, diskfs.ErrNoSpaceForTable):
		s.compactions.BackOff(err)
	default:
		s.blame(err)
		s.stopForDamage(err)
		if !s.compactions.Running() { // the collector of statistics, which holds no lock
			select {
			case <-time.After(time.Second):
			case <-s.closing:
			}
		}
	}
}

// readDamaged reports the damage that a read of the partition has met, if any.
func (p *Partition) readDamaged(err error) {
	if !errors.Is(err, storetype.ErrCorrupt) {
		return
	}
	p.store.partitionDamaged(p.id, err)
	if p.sh != nil && !p.isDropped() { // a late read of a removed replica must not mark its successor
		p.store.shardDamaged(p.sh.id, err)
	}
}

// partitionDamaged reports the file of an error, or else the partition.
func (s *Store) partitionDamaged(id base.PartitionID, err error) {
	if !s.blame(err) && s.unreliable() == nil {
		s.report(fmt.Sprint(id), Damage{Err: err, spans: []keySpan{partitionSpan(id, id)}})
	}
}

// shardDamaged notes that a shard's replica is damaged, until it is removed.
func (s *Store) shardDamaged(id base.ShardID, err error) {
	s.damages.mu.Lock()
	known := s.damages.shards[id]
	s.damages.shards[id] = cmp.Or(known, err)
	s.damages.mu.Unlock()
	if known == nil && s.opts.OnDamage != nil && s.opened.Load() {
		s.opts.OnDamage()
	}
}

// KnownCorrupt reports whether a shard's replica has been found damaged. It reads nothing.
func (s *Store) KnownCorrupt(id base.ShardID) bool {
	s.damages.mu.Lock()
	defer s.damages.mu.Unlock()
	return s.damages.shards[id] != nil
}

// DamagedShards returns the first error of each shard whose replica is known to be damaged. It stops the store if a
// damaged blob file has other values than batches, which fileDamaged cannot find out under Pebble's locks.
//
// A value log file has the batches of many shards. If one read of it has failed, the first call reads all of that file.
func (s *Store) DamagedShards() (map[base.ShardID]error, error) {
	if err := s.examineRecordedValueFiles(); err != nil {
		return nil, err
	}
	for _, d := range s.Damages() {
		if s.opts.Clustered && slices.ContainsFunc(d.spans, func(k keySpan) bool { return k.first[0] != keys.KindData }) {
			s.stopForDamage(d.Err)
		}
	}
	s.damages.mu.Lock()
	defer s.damages.mu.Unlock()
	return maps.Clone(s.damages.shards), s.diskErr()
}

// replicaRemoved forgets the damage of a shard's replica.
func (s *Store) replicaRemoved(id base.ShardID, members []base.PartitionID) {
	s.damages.mu.Lock()
	defer s.damages.mu.Unlock()
	delete(s.damages.shards, id)
	for _, p := range members {
		delete(s.damages.reported, fmt.Sprint(p))
	}
}

// Unreadable returns a handle for dropping a partition for which Partition returns ErrCorrupt.
func (s *Store) Unreadable(id base.PartitionID) *Partition { return &Partition{id: id, store: s} }
