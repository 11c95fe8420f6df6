package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/store/diskfs"
	"github.com/leatlog/leat/internal/store/keys"
)

// Damage describes a corrupt file, or a partition in which a reader found a checksum mismatch.
type Damage struct {
	// File is the file's path, or "" if only the partition is known.
	File string
	// Err describes the corruption.
	Err error

	partition base.PartitionID // 0: see spans
	// spans are the key ranges of the sstables that are corrupt or reference a corrupt blob file.
	spans []keySpan
	// exact means that every span has lost data, although its keys are readable.
	exact bool
}

// keySpan is the inclusive key range of an sstable.
type keySpan struct{ first, last []byte }

// Touches reports whether the corruption may affect records of a partition.
func (d *Damage) Touches(id base.PartitionID) bool {
	if d.partition != 0 {
		return d.partition == id
	}
	for _, s := range d.spans {
		for _, kind := range partitionKinds {
			if bytes.Compare(s.first, keys.Partition(kind, id+1)) < 0 && bytes.Compare(s.last, keys.Partition(kind, id)) >= 0 {
				return true
			}
		}
	}
	return false
}

// corruptionTracker records each corruption found since Open, once. Corruption is contained: reads
// of corrupt data fail, and the store keeps running.
//
// Pebble endlessly retries statistics collection and compaction of a corrupt file. The pauses here
// keep those retries from consuming CPU.
type corruptionTracker struct {
	opened  atomic.Bool   // the store has finished opening
	closing chan struct{} // closed by Close to end pauses
	// unreadable is a read error that the scrub has skipped, or nil after a pass without one.
	unreadable atomic.Pointer[string]

	mu       sync.Mutex
	known    []Damage
	reported map[string]bool // files and partitions in known

	// shards maps each shard with a corrupt local replica to the first error found. The first
	// checkedCount entries of known have been checked for affected shards.
	shards       map[base.ShardID]error
	checkedCount int

	pass map[string]bool // corrupt sstables seen in the current statistics pass

	compactionsPause time.Duration
	compactionsFrom  time.Time // when compactions resume
}

const (
	// statsPause is the delay between attempts to collect sstable statistics while an sstable is
	// corrupt. New sstables have no statistics during the pause.
	statsPause = 5 * time.Second
	// Compactions pause after one of them encounters corruption. The pause doubles with each
	// further failure.
	minCompactionPause, maxCompactionPause = time.Second, 30 * time.Second
)

// Damages returns the corruptions found since Open, in order of discovery: one per file, and one
// per partition for corruption not attributed to a file.
func (s *Store) Damages() []Damage {
	s.damages.mu.Lock()
	known := slices.Clone(s.damages.known)
	s.damages.mu.Unlock()
	for i := range known {
		if d := &known[i]; d.partition == 0 && d.spans == nil {
			d.spans = s.referring(d.File)
		}
	}
	return known
}

// first returns the first corruption found since Open, or nil.
func (d *corruptionTracker) first() *Damage {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.known) == 0 {
		return nil
	}
	return new(d.known[0])
}

// referring returns the key ranges of the sstables that reference a blob file. Pebble reports no
// key range for a blob file itself.
func (s *Store) referring(file string) (spans []keySpan) {
	number, _, _ := strings.Cut(s.opts.FS.PathBase(file), ".")
	id, err := strconv.ParseUint(number, 10, 64)
	if err != nil || s.beginRead() != nil {
		return nil
	}
	defer s.endRead()
	levels, err := s.db.SSTables()
	if err != nil {
		return nil
	}
	for _, tables := range levels {
		for _, t := range tables {
			for _, ref := range t.GetBlobReferenceFiles() {
				if uint64(ref) == id {
					spans = append(spans, keySpan{t.Smallest.UserKey, t.Largest.UserKey})
				}
			}
		}
	}
	return spans
}

// damaged records and reports a corruption, once per file or partition.
func (s *Store) damaged(d Damage) {
	key := cmp.Or(d.File, fmt.Sprint(d.partition))
	s.damages.mu.Lock()
	news := !s.damages.reported[key]
	if news {
		if s.damages.reported == nil {
			s.damages.reported = make(map[string]bool)
		}
		s.damages.reported[key] = true
		s.damages.known = append(s.damages.known, d)
	}
	s.damages.mu.Unlock()
	if news && s.opts.OnDamage != nil && s.opened.Load() {
		s.opts.OnDamage()
	}
}

// fileDamaged handles Pebble's DataCorruption event. Pebble may hold its locks.
func (s *Store) fileDamaged(info pebble.DataCorruptionInfo) {
	s.tableReadFailed(info.Details)
	d := Damage{File: info.Path, Err: info.Details}
	if info.Bounds.Start != nil {
		d.spans = []keySpan{{bytes.Clone(info.Bounds.Start), bytes.Clone(info.Bounds.End.Key)}}
	}
	s.damaged(d)
}

// readDamaged records a partition read error if it indicates corruption. Corruption that Pebble
// detected was already recorded by fileDamaged.
func (p *Partition) readDamaged(err error) {
	if !errors.Is(err, ErrCorrupt) {
		return
	}
	if pebble.ExtractDataCorruptionInfo(err) == nil {
		p.store.damaged(Damage{Err: err, partition: p.id})
	}
	if p.sh != nil && !p.isDropped() { // a late read of a removed replica must not mark its successor
		p.store.shardDamaged(p.sh.id, err)
	}
}

// payloadDamaged is readDamaged for Raft log reads.
func (s *Store) payloadDamaged(shard base.ShardID, id base.PartitionID, err error) {
	if pebble.ExtractDataCorruptionInfo(err) == nil {
		s.damaged(Damage{Err: err, partition: id})
	}
	s.shardDamaged(shard, err)
}

// shardDamaged marks a shard's replica as corrupt and reports it once.
func (s *Store) shardDamaged(id base.ShardID, err error) {
	s.damages.mu.Lock()
	news := s.damages.shards[id] == nil
	if news {
		if s.damages.shards == nil {
			s.damages.shards = make(map[base.ShardID]error)
		}
		s.damages.shards[id] = err
	}
	s.damages.mu.Unlock()
	if news && s.opts.OnDamage != nil && s.opened.Load() {
		s.opts.OnDamage()
	}
}

// KnownCorrupt reports whether a shard's replica has been found corrupt. It reads nothing.
func (s *Store) KnownCorrupt(id base.ShardID) bool {
	s.damages.mu.Lock()
	defer s.damages.mu.Unlock()
	return s.damages.shards[id] != nil
}

// MarkCorrupt makes DamagedShards report a running replica after a restart too, until it is removed. A nil cause
// deletes the mark.
func (s *Store) MarkCorrupt(id base.ShardID, replica base.ReplicaID, cause error) error {
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	s.raft.mu.Lock()
	l := s.raft.logs[raftLogID{id, replica}]
	s.raft.mu.Unlock()
	if l == nil {
		return nil
	}
	l.mu.Lock() // a mark after RemoveReplica would revive the replica
	defer l.mu.Unlock()
	key := keys.RaftMeta(id, replica, keys.RaftCorrupt)
	if _, marked, err := s.get(key); err != nil || marked == (cause != nil) || l.removed {
		return err
	}
	return s.writeDirectly(true, func(b *pebble.Batch) error {
		if cause == nil {
			return b.Delete(key, nil)
		}
		return b.Set(key, []byte(cause.Error()), nil)
	})
}

// DamagedShards returns the first error for each shard whose local replica was found corrupt since
// Open, or was marked earlier, and has not been removed. It reads each shard's keys within a corrupt
// file, because most of the file may be intact.
func (s *Store) DamagedShards() (map[base.ShardID]error, error) {
	known := s.Damages()
	s.damages.mu.Lock()
	looked := s.damages.checkedCount
	s.damages.mu.Unlock()
	if looked < len(known) {
		replicas, err := s.Replicas()
		if err != nil {
			return nil, err
		}
		for _, d := range known[looked:] {
			for _, r := range replicas {
				if err := s.checkShardSpans(r.Shard, &d); errors.Is(err, ErrCorrupt) {
					s.shardDamaged(r.Shard, err)
				} else if err != nil {
					return nil, err
				}
			}
		}
	}
	s.damages.mu.Lock()
	defer s.damages.mu.Unlock()
	s.damages.checkedCount = max(s.damages.checkedCount, len(known))
	return maps.Clone(s.damages.shards), nil
}

// checkShardSpans reads a shard's keys within the key ranges of a corrupt file, and returns
// ErrCorrupt if that fails.
func (s *Store) checkShardSpans(id base.ShardID, d *Damage) error {
	if len(d.spans) == 0 {
		return nil
	}
	if err := s.beginRead(); err != nil {
		return err
	}
	members, err := s.members(s.db, id)
	s.endRead()
	if err != nil {
		return err
	}
	if d.exact && slices.ContainsFunc(members, d.Touches) {
		return d.Err
	}
	var all []keySpan
	for _, kind := range shardKinds {
		all = append(all, keySpan{keys.Shard(kind, id), keys.ShardEnd(kind, id)})
	}
	for _, p := range members {
		for _, kind := range partitionKinds {
			all = append(all, keySpan{keys.Partition(kind, p), keys.PartitionEnd(kind, p)})
		}
	}
	for _, of := range all {
		for _, span := range d.spans {
			from, to := of.first, of.last
			if bytes.Compare(from, span.first) < 0 {
				from = span.first
			}
			if behind := append(bytes.Clone(span.last), 0); bytes.Compare(behind, to) < 0 {
				to = behind
			}
			if bytes.Compare(from, to) >= 0 {
				continue
			}
			if _, _, err := s.readKeys(from, to, math.MaxInt64); err != nil {
				return err
			}
		}
	}
	return nil
}

// The key kinds that are prefixed by a partition ID and by a shard ID.
var (
	partitionKinds = []byte{keys.KindState, keys.KindProducers, keys.KindData, keys.KindIndex, keys.KindAborted, keys.KindRows, keys.KindShare}
	shardKinds     = []byte{keys.KindRaftMeta, keys.KindRaftEntry, keys.KindShard, keys.KindMember, keys.KindShardSetting, keys.KindDeferred}
)

// replicaRemoved clears the corruption state of a shard whose replica was removed. It also excises
// the unreadable keys, which a Pebble compaction would otherwise try to read.
func (s *Store) replicaRemoved(id base.ShardID, members []base.PartitionID) error {
	s.damages.mu.Lock()
	damaged := s.damages.shards[id] != nil
	delete(s.damages.shards, id)
	for _, p := range members {
		delete(s.damages.reported, fmt.Sprint(p))
	}
	s.damages.mu.Unlock()
	if !damaged {
		return nil
	}
	var errs []error
	for _, kind := range shardKinds {
		errs = append(errs, s.excise(keys.Shard(kind, id), keys.ShardEnd(kind, id)))
	}
	return errors.Join(append(errs, s.RemoveDamaged(members...))...)
}

// Unreadable returns a handle for dropping a partition for which Partition returns ErrCorrupt.
func (s *Store) Unreadable(id base.PartitionID) *Partition { return &Partition{id: id, store: s} }

// RemoveDamaged frees the space of dropped, corrupt partitions. A Pebble compaction, which normally
// does this, would have to read them. An sstable shared with other partitions is freed once it is
// rewritten.
func (s *Store) RemoveDamaged(ids ...base.PartitionID) error { return s.exciseDamaged(s.kinds(), ids) }

// exciseDamaged excises some key kinds of those partitions that a known corruption touches.
func (s *Store) exciseDamaged(kinds []byte, ids []base.PartitionID) error {
	damages := s.Damages()
	if len(damages) == 0 {
		return nil
	}
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	var errs []error
	for _, id := range ids {
		if !slices.ContainsFunc(damages, func(d Damage) bool { return d.Touches(id) }) {
			continue
		}
		for _, kind := range kinds {
			errs = append(errs, s.excise(keys.Partition(kind, id), keys.Partition(kind, id+1)))
		}
	}
	if len(errs) > 0 {
		s.distrustGarbage() // an excise also removes the keys from the snapshots of countRemovals
	}
	return errors.Join(errs...)
}

// backgroundError handles errors from Pebble's background goroutines. These are read errors,
// because diskfs.FailStopFS handles write errors and hides them from Pebble. They do not fail the
// store, except in a flush, which reads nothing.
func (s *Store) backgroundError(err error) {
	if errors.Is(err, pebble.ErrCancelledCompaction) {
		return // an excise has interrupted a flush, which Pebble repeats
	}
	switch backgroundWork() {
	case statsMethod:
		s.damages.pauseStats(err)
	case flushMethod:
		_ = s.fail(fmt.Errorf("background flush: %w", err))
	default:
		if errors.Is(err, diskfs.ErrNoSpaceForTable) {
			s.compactions.Retrying(err)
		}
		pause := s.damages.pauseCompactions()
		if pause == 0 {
			return
		}
		time.AfterFunc(pause, s.compactions.UpdateGetAllowedWithoutPermission)
		if pause == minCompactionPause && s.diskErr() == nil && !errors.Is(err, diskfs.ErrNoSpaceForTable) { // a failed or full disk is already logged
			s.opts.Logger.Warn("storage compaction cannot read its input files; retrying with backoff, other compactions continue", "dir", s.opts.Dir, "err", err.Error())
		}
	}
}

// The private methods of pebble.DB that backgroundWork recognizes.
const statsMethod, flushMethod = "collectTableStats", "flush"

// backgroundWork returns the name of the Pebble background method on the call stack. That
// determines whether the caller may block: the statistics collector holds no lock.
func backgroundWork() string {
	var pcs [32]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs[:])])
	for {
		f, more := frames.Next()
		for _, name := range []string{statsMethod, flushMethod} {
			if strings.HasSuffix(f.Function, "pebble/v2.(*DB)."+name) {
				return name
			}
		}
		if !more {
			return ""
		}
	}
}

// pauseStats sleeps before each repeated statistics pass, which it recognizes by an sstable that
// has failed before.
func (d *corruptionTracker) pauseStats(err error) {
	table := err.Error()
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		table = info.Path
	}
	d.mu.Lock()
	again := d.pass[table]
	if again || d.pass == nil {
		d.pass = make(map[string]bool)
	}
	d.pass[table] = true
	d.mu.Unlock()
	if !again {
		return
	}
	t := time.NewTimer(statsPause)
	defer t.Stop()
	select {
	case <-t.C:
	case <-d.closing:
	}
}

// pauseCompactions starts a compaction pause and returns its length, or 0 if a pause is in
// progress.
func (d *corruptionTracker) pauseCompactions() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	if now.Before(d.compactionsFrom) {
		return 0
	}
	if now.Sub(d.compactionsFrom) > 2*maxCompactionPause {
		d.compactionsPause = 0
	}
	d.compactionsPause = min(max(2*d.compactionsPause, minCompactionPause), maxCompactionPause)
	d.compactionsFrom = now.Add(d.compactionsPause)
	return d.compactionsPause
}

// compactionsIn returns the time until compactions may resume.
func (d *corruptionTracker) compactionsIn() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.compactionsFrom.IsZero() {
		return 0
	}
	return time.Until(d.compactionsFrom)
}
