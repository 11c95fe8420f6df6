package db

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
	"github.com/leatlog/leat/internal/store/layout"
)

// ErrSalvageDue is wrapped by the error of a store that has recorded a damaged file, and has stopped or not opened.
var ErrSalvageDue = errors.New("the next Open salvages the damaged file")

// Damage describes a damaged file, or a partition in which a reader found an unreadable batch.
type Damage struct {
	// File is the file's path, or "" if only the partition is known.
	File string
	// Err describes the damage.
	Err error

	// spans are the keys that may be affected. For an sstable or a blob file, Damages fills them in.
	spans []keySpan
	// Salvaged means that Open has replaced the file.
	Salvaged bool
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
func (db *DB) Damages() []Damage {
	db.damages.mu.Lock()
	known := slices.Clone(db.damages.known)
	db.damages.mu.Unlock()
	for i := range known {
		if d := &known[i]; diskfs.IsTable(d.File) {
			d.spans = db.spansOf(d.File)
		}
	}
	return known
}

// HasDamage reports whether the store has found damage that Open has not repaired.
func (db *DB) HasDamage() bool { return db.damages.first() != nil }

// first returns the first damage that is still there, or nil.
func (d *damages) first() *Damage {
	d.mu.Lock()
	defer d.mu.Unlock()
	if i := slices.IndexFunc(d.known, func(d Damage) bool { return !d.Salvaged }); i >= 0 {
		return new(d.known[i])
	}
	return nil
}

// spansOf returns the key ranges of the sstables that are in a file, or that have values in it.
func (db *DB) spansOf(path string) (spans []keySpan) {
	digits, _, _ := strings.Cut(db.opts.FS.PathBase(path), ".")
	number, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || db.enter() != nil {
		return nil
	}
	defer db.EndRead()
	levels, err := db.kv.SSTables()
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
func (db *DB) report(key string, d Damage) {
	db.damages.mu.Lock()
	news := !db.damages.reported[key]
	if news {
		db.damages.reported[key], db.damages.known = true, append(db.damages.known, d)
	}
	db.damages.mu.Unlock()
	if news && db.opts.OnDamage != nil && db.opened.Load() {
		db.opts.OnDamage()
	}
}

// fileDamaged records a damaged data file for the next Open. The caller may hold Pebble's locks.
func (db *DB) fileDamaged(path string, cause error) {
	name := db.opts.FS.PathBase(path)
	own := db.opts.FS.PathJoin(db.opts.Dir, integrity.RelativePath(db.opts.FS, name))
	if !integrity.IsData(name) || path != own && !strings.HasPrefix(path, db.opts.FS.PathJoin(db.opts.Dir, UploadDir)) { // which has links
		return
	}
	news := !slices.Contains(db.damages.record.Names(), name)
	if err := db.WithReserve(func() error { return db.damages.record.Add(name) }); err != nil {
		db.opts.Logger.Warn("recording a damaged file failed", "file", own, "err", err)
	} else if news && diskfs.IsTable(name) {
		db.damages.due.Store(true)
	}
	if !diskfs.IsTable(name) {
		return // the reader of the batch reports its partition
	}
	db.report(own, Damage{File: own, Err: cause})
	if db.opts.Clustered && strings.HasSuffix(name, ".sst") {
		db.stopForDamage(cause)
	}
}

// salvageDue returns ErrSalvageDue if another Open would salvage a file.
func (db *DB) salvageDue() error {
	if db.opts.Salvage && !db.opts.ReadOnly && db.damages.due.Load() {
		return ErrSalvageDue
	}
	return nil
}

// stopForDamage fails the store for a read that it cannot do without.
func (db *DB) stopForDamage(cause error) {
	if info := pebble.ExtractDataCorruptionInfo(cause); info != nil {
		cause = fmt.Errorf("%s: %w", info.Path, info.Details) // the text of the wrapper has a second line without meaning
	}
	if pebble.IsCorruptionError(cause) {
		cause = fmt.Errorf("%w: %s", storetype.ErrCorrupt, cause.Error()) // a logger would print the stack of Pebble's error
	}
	if due := db.salvageDue(); due != nil {
		cause = fmt.Errorf("%w; %w", cause, due)
	}
	_ = db.Fail(cause)
}

// dataCorruption handles Pebble's event for a wrong checksum or a missing file.
func (db *DB) dataCorruption(info pebble.DataCorruptionInfo) {
	err := fmt.Errorf("%s: %w", info.Path, info.Details)
	db.fileDamaged(info.Path, err)
	if strings.HasSuffix(info.Path, ".sst") {
		db.tableReadFailed(err)
	}
}

// tableReadFailed is called on the goroutine of each failed read of an sstable, before the read returns.
//
// A compaction can take a failed read for the end of its input, and then deletes files that it has not copied. Nothing
// tells whose read has failed, so the store stops if any compaction is running. The directory is then frozen and stays
// whole, but Pebble's memory may not, so reads fail too.
func (db *DB) tableReadFailed(err error) {
	if db.damages.rewriting.Load() > 0 {
		db.stopForDamage(err)
		db.damages.unreliable.Store(true)
	}
}

// Unreliable returns the store's failure if reads must not use Pebble's memory.
func (db *DB) Unreliable() error {
	if db.damages.unreliable.Load() {
		return db.Failure()
	}
	return nil
}

// blame records the sstable or blob file that an error of Pebble names, and reports whether there is one. Pebble raises
// no event for a corrupt blob file, nor for some blocks in a compaction.
func (db *DB) blame(err error) bool {
	path := integrity.DamagedTable(db.opts.FS, db.opts.Dir, err)
	if path != "" && db.damages.record != nil { // nil while Verify reads
		db.fileDamaged(path, err)
	}
	return path != ""
}

// backgroundError handles an error of Pebble's own work, which Pebble repeats at once and forever. It is a failed read or
// a lack of space, because diskfs.FailStopFS hides other write errors.
func (db *DB) backgroundError(err error) {
	switch {
	case errors.Is(err, pebble.ErrCancelledCompaction), errors.Is(err, pebble.ErrClosed):
	case errors.Is(err, diskfs.ErrNoSpaceForTable):
		db.compactions.BackOff(err)
	default:
		db.blame(err)
		db.stopForDamage(err)
		if !db.compactions.Running() { // the collector of statistics, which holds no lock
			select {
			case <-time.After(time.Second):
			case <-db.closing:
			}
		}
	}
}

// PartitionDamaged reports the file of an error, or else the partition.
func (db *DB) PartitionDamaged(id base.PartitionID, err error) {
	if !db.blame(err) && db.Unreliable() == nil {
		db.report(fmt.Sprint(id), Damage{Err: err, spans: []keySpan{partitionSpan(id, id)}})
	}
}

// ReportLostShares reports the partitions in which a salvage has removed the state of share groups.
func (db *DB) ReportLostShares(lost layout.LostShares, err error) {
	d := Damage{Err: err}
	for _, r := range lost {
		d.spans = append(d.spans, partitionSpan(r[0], r[1]))
	}
	db.report(layout.LostSharesSetting, d)
}

// ShardDamaged notes that a shard's replica is damaged, until it is removed.
func (db *DB) ShardDamaged(id base.ShardID, err error) {
	db.damages.mu.Lock()
	known := db.damages.shards[id]
	db.damages.shards[id] = cmp.Or(known, err)
	db.damages.mu.Unlock()
	if known == nil && db.opts.OnDamage != nil && db.opened.Load() {
		db.opts.OnDamage()
	}
}

// KnownCorrupt reports whether a shard's replica has been found damaged. It reads nothing.
func (db *DB) KnownCorrupt(id base.ShardID) bool {
	db.damages.mu.Lock()
	defer db.damages.mu.Unlock()
	return db.damages.shards[id] != nil
}

// DamagedShards returns the first error of each shard whose replica is known to be damaged. It stops the store if a
// damaged blob file has other values than batches, which fileDamaged cannot find out under Pebble's locks.
//
// A value log file has the batches of many shards. If one read of it has failed, the first call reads all of that file.
func (db *DB) DamagedShards() (map[base.ShardID]error, error) {
	if err := db.examineRecordedValueFiles(); err != nil {
		return nil, err
	}
	for _, d := range db.Damages() {
		if db.opts.Clustered && slices.ContainsFunc(d.spans, func(k keySpan) bool { return k.first[0] != keys.KindData }) {
			db.stopForDamage(d.Err)
		}
	}
	db.damages.mu.Lock()
	defer db.damages.mu.Unlock()
	return maps.Clone(db.damages.shards), db.Failure()
}

// ReplicaRemoved forgets the damage of a shard's replica.
func (db *DB) ReplicaRemoved(id base.ShardID, members []base.PartitionID) {
	db.damages.mu.Lock()
	defer db.damages.mu.Unlock()
	delete(db.damages.shards, id)
	for _, p := range members {
		delete(db.damages.reported, fmt.Sprint(p))
	}
}
