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
)

// Damage tells of a file that cannot be read as it was written, or of a partition of which a
// reader has met bytes that do not match their checksum.
type Damage struct {
	// File is its path, "" where only the partition is known.
	File string
	// Err is what was found.
	Err error

	partition base.PartitionID // 0: see spans
	// spans are of the tables that are damaged, or refer to a file of values that is.
	spans []keySpan
}

// keySpan is where the keys of a table lie, both included.
type keySpan struct{ first, last []byte }

// Touches tells whether records of a partition may be lost.
func (d *Damage) Touches(id base.PartitionID) bool {
	if d.partition != 0 {
		return d.partition == id
	}
	for _, s := range d.spans {
		for _, kind := range partitionKinds {
			if bytes.Compare(s.first, partitionKey(kind, id+1)) < 0 && bytes.Compare(s.last, partitionKey(kind, id)) >= 0 {
				return true
			}
		}
	}
	return false
}

// damages are those that were met since Open, each once. Damage hurts what is damaged:
// reads of it are errors, and the store goes on.
//
// Pebble does not give up on a damaged file either. It looks at its tables again and again
// for their statistics, and compacts them again and again; the pauses here see to it
// that this takes no processor.
type damages struct {
	opened atomic.Bool   // the store
	ending chan struct{} // closed by Close: no pause any more

	mu    sync.Mutex
	known []Damage
	told  map[string]bool // files and partitions in known

	// shards are those of which the replica here is damaged, with what was found first. Of what is known
	// the first looked were looked through for them.
	shards map[base.ShardID]error
	looked int

	round map[string]bool // the damaged tables that this round of statistics has met

	compactionsPause time.Duration
	compactionsFrom  time.Time // when compactions are made again
}

const (
	// statsPause is between two tries to read the statistics of tables, of which one at
	// least is damaged. Those of new tables are not there meanwhile.
	statsPause = 5 * time.Second
	// Compactions pause for so long once one has met damage, and twice as long after each
	// further one.
	minCompactionPause, maxCompactionPause = time.Second, 30 * time.Second
)

// Damages returns the damages that were met since Open, in that order: one for each file, and
// one for each partition where a reader met something else.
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

// referring returns the spans of the tables that refer to a file of values, of which Pebble
// tells no keys.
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

// damaged notes a damage and tells of it, once for a file or a partition.
func (s *Store) damaged(d Damage) {
	key := cmp.Or(d.File, fmt.Sprint(d.partition))
	s.damages.mu.Lock()
	news := !s.damages.told[key]
	if news {
		if s.damages.told == nil {
			s.damages.told = make(map[string]bool)
		}
		s.damages.told[key] = true
		s.damages.known = append(s.damages.known, d)
	}
	s.damages.mu.Unlock()
	if news && s.opts.OnDamage != nil && s.opened.Load() {
		s.opts.OnDamage()
	}
}

// fileDamaged is for what Pebble tells of a file. It may hold its locks.
func (s *Store) fileDamaged(info pebble.DataCorruptionInfo) {
	d := Damage{File: info.Path, Err: info.Details}
	if info.Bounds.Start != nil {
		d.spans = []keySpan{{bytes.Clone(info.Bounds.Start), bytes.Clone(info.Bounds.End.Key)}}
	}
	s.damaged(d)
}

// readDamaged is for an error that a reader of a partition gets. What Pebble has found it has
// told.
func (p *Partition) readDamaged(err error) {
	if !errors.Is(err, ErrCorrupt) {
		return
	}
	if pebble.ExtractDataCorruptionInfo(err) == nil {
		p.store.damaged(Damage{Err: err, partition: p.id})
	}
	if p.sh != nil && !p.isDropped() { // a late reader of a replica that is gone says nothing of the next one
		p.store.shardDamaged(p.sh.id, err)
	}
}

// payloadDamaged is readDamaged for who reads a Raft log.
func (s *Store) payloadDamaged(shard base.ShardID, id base.PartitionID, err error) {
	if pebble.ExtractDataCorruptionInfo(err) == nil {
		s.damaged(Damage{Err: err, partition: id})
	}
	s.shardDamaged(shard, err)
}

// shardDamaged notes that the replica of a shard is damaged, and tells of it once.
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

// DamagedShards returns the shards whose replica here has met damage since Open, and was not removed since,
// with what was found first. Of a damaged file it reads what the shards have in it: most of that may be whole.
func (s *Store) DamagedShards() (map[base.ShardID]error, error) {
	known := s.Damages()
	s.damages.mu.Lock()
	looked := s.damages.looked
	s.damages.mu.Unlock()
	if looked < len(known) {
		replicas, err := s.Replicas()
		if err != nil {
			return nil, err
		}
		for _, d := range known[looked:] {
			for _, r := range replicas {
				if err := s.lookThrough(r.Shard, &d); errors.Is(err, ErrCorrupt) {
					s.shardDamaged(r.Shard, err)
				} else if err != nil {
					return nil, err
				}
			}
		}
	}
	s.damages.mu.Lock()
	defer s.damages.mu.Unlock()
	s.damages.looked = max(s.damages.looked, len(known))
	return maps.Clone(s.damages.shards), nil
}

// lookThrough reads what a shard has where a damaged file lies, and returns ErrCorrupt if it cannot.
func (s *Store) lookThrough(id base.ShardID, d *Damage) error {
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
	var all []keySpan
	for _, kind := range shardKinds {
		all = append(all, keySpan{shardKey(kind, id), shardEnd(kind, id)})
	}
	for _, p := range members {
		for _, kind := range partitionKinds {
			all = append(all, keySpan{partitionKey(kind, p), partitionEnd(kind, p)})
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

// The kinds of keys that begin with a partition, and with a shard.
var (
	partitionKinds = []byte{kindState, kindProducers, kindData, kindIndex, kindAborted, kindRows}
	shardKinds     = []byte{kindRaftMeta, kindRaftEntry, kindShard, kindMember, kindShardSetting, kindDeferred}
)

// replicaRemoved forgets the damage of a shard whose replica is gone, and takes what cannot be read out of the
// database: a compaction would try to.
func (s *Store) replicaRemoved(id base.ShardID, members []base.PartitionID) error {
	s.damages.mu.Lock()
	damaged := s.damages.shards[id] != nil
	delete(s.damages.shards, id)
	for _, p := range members {
		delete(s.damages.told, fmt.Sprint(p))
	}
	s.damages.mu.Unlock()
	if !damaged {
		return nil
	}
	var errs []error
	for _, kind := range shardKinds {
		errs = append(errs, s.excise(shardKey(kind, id), shardEnd(kind, id)))
	}
	return errors.Join(append(errs, s.RemoveDamaged(members...))...)
}

// Unreadable returns a partition that Partition returns ErrCorrupt for, to be dropped.
func (s *Store) Unreadable(id base.PartitionID) *Partition { return &Partition{id: id, store: s} }

// RemoveDamaged gives back the space of partitions that were dropped and are damaged: a
// compaction, which does that otherwise, would have to read them. Where a table holds other
// partitions too, its space comes back once it has been written anew.
func (s *Store) RemoveDamaged(ids ...base.PartitionID) error {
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
		for _, kind := range s.kinds() {
			errs = append(errs, s.excise(partitionKey(kind, id), partitionKey(kind, id+1)))
		}
	}
	return errors.Join(errs...)
}

// backgroundError is for what failed on a goroutine of Pebble's. It is about reading, for of
// a write that fails failStopFS tells and Pebble hears nothing: no reason to take no more
// writes, but for a flush, which reads nothing.
func (s *Store) backgroundError(err error) {
	switch backgroundWork() {
	case "collectTableStats":
		s.damages.pauseStats(err)
	case "flush":
		_ = s.fail(fmt.Errorf("in the background: %w", err))
	default:
		pause := s.damages.pauseCompactions()
		if pause == 0 {
			return
		}
		time.AfterFunc(pause, s.compactions.UpdateGetAllowedWithoutPermission)
		if pause == minCompactionPause && s.usableDisk() == nil && !errors.Is(err, errNoSpaceForTable) { // a failed or full disk is already logged
			s.opts.Logger.Warn("a compaction cannot read its files; others go on, and it is tried again in pauses", "dir", s.opts.Dir, "err", err.Error())
		}
	}
}

// backgroundWork returns which of Pebble's methods that do something in the background this
// is called by. It decides who can wait here: the one that reads statistics holds no lock.
func backgroundWork() string {
	var pcs [32]uintptr
	frames := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs[:])])
	for {
		f, more := frames.Next()
		for _, name := range []string{"collectTableStats", "flush"} {
			if strings.HasSuffix(f.Function, "pebble/v2.(*DB)."+name) {
				return name
			}
		}
		if !more {
			return ""
		}
	}
}

// pauseStats waits before each further round, which begins with a table that was met before.
func (d *damages) pauseStats(err error) {
	table := err.Error()
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		table = info.Path
	}
	d.mu.Lock()
	again := d.round[table]
	if again || d.round == nil {
		d.round = make(map[string]bool)
	}
	d.round[table] = true
	d.mu.Unlock()
	if !again {
		return
	}
	t := time.NewTimer(statsPause)
	defer t.Stop()
	select {
	case <-t.C:
	case <-d.ending:
	}
}

// pauseCompactions returns for how long there will be none, 0 if there is a pause already.
func (d *damages) pauseCompactions() time.Duration {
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

// compactionsIn returns when compactions may begin.
func (d *damages) compactionsIn() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.compactionsFrom.IsZero() {
		return 0
	}
	return time.Until(d.compactionsFrom)
}
