package db

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/vlog"
)

const (
	// maxQueuedSpans bounds the key spans that wait to be counted.
	maxQueuedSpans = 1 << 18
	// countKeysAtClose is about how many more keys of a removal are counted once Close has begun.
	countKeysAtClose = 1 << 16
)

// fileGarbage is what is known about the garbage in a value log file. It only selects the files
// that Reclaim examines; the examination decides what is live. An overestimate is therefore safe.
type fileGarbage struct {
	Bytes int64 `json:"bytes,omitempty"`
	// Unknown means that the file may have more garbage than Bytes.
	Unknown bool `json:"unknown,omitempty"`
	// pins are live batches that could not be moved at the last examination.
	pins []ValuePin
}

// addToFile merges f into a file's garbage. New garbage voids the pins, which may be part of it.
func (db *DB) addToFile(n uint64, f fileGarbage) {
	g := &db.garbage
	g.mu.Lock()
	defer g.mu.Unlock()
	if old, ok := g.files[n]; ok {
		f = fileGarbage{Bytes: old.Bytes + f.Bytes, Unknown: old.Unknown || f.Unknown}
	}
	size := db.values.Files.Size(n)
	f.Bytes = min(f.Bytes, size)
	if size > 0 && (f.Bytes > 0 || f.Unknown || f.pins != nil) {
		g.files[n] = f
	}
}

// ofFile returns a file's garbage.
func (g *garbage) ofFile(n uint64) fileGarbage {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.files[n]
}

// valueGarbageBytes returns the counted garbage of all files.
func (db *DB) valueGarbageBytes() (bytes int64) {
	g := &db.garbage
	g.mu.Lock()
	defer g.mu.Unlock()
	for n, f := range g.files {
		bytes += min(f.Bytes, db.values.Files.Size(n))
	}
	return bytes
}

// takeFile returns and clears a file's garbage.
func (g *garbage) takeFile(n uint64) fileGarbage {
	g.mu.Lock()
	defer g.mu.Unlock()
	f := g.files[n]
	delete(g.files, n)
	return f
}

// DistrustGarbage records that any value log file may have garbage that was not counted.
func (db *DB) DistrustGarbage() {
	for _, n := range db.values.Files.UpTo(math.MaxUint64) {
		db.addToFile(n, fileGarbage{Unknown: true})
	}
	db.garbage.requestScan()
}

// removal holds the data keys that a Pebble batch deletes, until their value log bytes are counted.
type removal struct {
	spans  []pebble.KeyRange
	before *kv.Snapshot     // still has the keys
	bytes  map[uint64]int64 // by file
	done   chan struct{}    // closed by countRemovals
}

// applyRemoving calls apply, which writes b, and has the value log bytes that b's deletions release
// counted in the background. It does not see a reference that b overwrites without deleting it.
func (db *DB) applyRemoving(b *kv.Batch, apply func() error) error {
	spans, kinds, ranges, err := inspectBatch(b)
	if err != nil {
		return err
	}
	if err := db.limitRangeDeletions(ranges); err != nil {
		return err
	}
	defer db.census.changed(kinds)
	if len(spans) == 0 || db.values.Files.Total() == 0 {
		return apply()
	}
	r := &removal{spans: spans, bytes: writtenAndDeleted(b, spans), before: db.kv.NewSnapshot(), done: make(chan struct{})}
	err = apply()
	g := &db.garbage
	g.mu.Lock()
	admitted := g.queuedSpans+len(spans) <= maxQueuedSpans
	if admitted {
		g.removals, g.queuedSpans = append(g.removals, r), g.queuedSpans+len(spans)
		if len(g.removals) == 1 {
			g.counting.Go(db.countRemovals)
		}
	}
	g.mu.Unlock()
	if !admitted {
		db.DistrustGarbage()
		err = errors.Join(err, r.before.Close())
	}
	return err
}

// inspectBatch returns the spans of data keys that b deletes, a bit for each key kind that it writes, and
// its number of range deletions.
func inspectBatch(b *kv.Batch) (spans []pebble.KeyRange, kinds uint64, ranges int64, err error) {
	r := b.Reader()
	for {
		kind, key, end, ok, err := r.Next()
		if !ok {
			return spans, kinds, ranges, err
		}
		if kind == pebble.InternalKeyKindLogData {
			continue
		}
		kinds |= 1 << key[0]
		switch {
		case kind == pebble.InternalKeyKindDelete && key[0] == keys.KindData:
			both := append(bytes.Clone(key), 0)
			spans = append(spans, pebble.KeyRange{Start: both[:len(key)], End: both})
		case kind == pebble.InternalKeyKindRangeDelete:
			ranges++
			if key[0] == keys.KindData {
				spans = append(spans, pebble.KeyRange{Start: bytes.Clone(key), End: bytes.Clone(end)})
			}
		}
	}
}

// writtenAndDeleted returns, by file, an upper bound of the bytes whose references b both writes and
// deletes, as when a partition is dropped in the commit of its last append.
func writtenAndDeleted(b *kv.Batch, deleted []pebble.KeyRange) map[uint64]int64 {
	partitions := make(map[base.PartitionID]bool)
	for _, span := range deleted {
		partitions[keys.EntryPartition(span.Start)] = true
	}
	out := make(map[uint64]int64)
	r := b.Reader()
	for {
		kind, key, value, ok, _ := r.Next() // inspectBatch has read b without an error
		if !ok {
			return out
		}
		if kind != pebble.InternalKeyKindSet || key[0] != keys.KindData || !partitions[keys.EntryPartition(key)] {
			continue
		}
		if ref, ok := vlog.DecodeRef(value); ok {
			out[ref.File] += int64(ref.Size)
		}
	}
}

// countRemovals works off the queue of removals. It runs while the queue is not empty.
func (db *DB) countRemovals() {
	g := &db.garbage
	for more := true; more; {
		g.mu.Lock()
		r := g.removals[0]
		g.mu.Unlock()
		if err := errors.Join(db.countRemoval(r), r.before.Close()); err != nil {
			db.opts.Logger.Debug("counting deleted batches failed; all value log files will be examined", "dir", db.opts.Dir, "err", err)
			db.DistrustGarbage()
		}
		for n, bytes := range r.bytes {
			db.addToFile(n, fileGarbage{Bytes: bytes})
		}
		g.mu.Lock()
		g.removals[0] = nil
		g.removals, g.queuedSpans = g.removals[1:], g.queuedSpans-len(r.spans)
		more = len(g.removals) > 0
		g.mu.Unlock()
		close(r.done)
	}
}

// countRemoval adds the references in r.spans to r.bytes. It reads no batch.
func (db *DB) countRemoval(r *removal) (err error) {
	defer db.RecoverPanic("reading deleted keys", &err)
	it, err := r.before.NewIter(&pebble.IterOptions{LowerBound: r.spans[0].Start, UpperBound: r.spans[0].End})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	seen := 0
	for _, span := range r.spans {
		it.SetBounds(span.Start, span.End)
		for ok := it.First(); ok; ok = it.Next() {
			seen++
			if seen%countKeysAtClose == 0 && db.Usable() != nil {
				return storetype.ErrClosed
			}
			if lazy := it.LazyValue(); lazy.Len() != vlog.RefLen {
				continue
			}
			v, err := it.ValueAndErr()
			if err != nil {
				return err
			}
			if ref, ok := vlog.DecodeRef(v); ok {
				r.bytes[ref.File] += int64(ref.Size)
			}
		}
		if err := it.Error(); err != nil {
			return err
		}
	}
	return nil
}

// awaitRemovals waits until the removals written so far are counted.
func (g *garbage) awaitRemovals(ctx context.Context) error {
	g.mu.Lock()
	var last *removal
	if n := len(g.removals); n > 0 {
		last = g.removals[n-1]
	}
	g.mu.Unlock()
	if last != nil {
		select {
		case <-last.done:
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// GarbageSetting is the setting that holds a savedGarbage as JSON.
const GarbageSetting = "value-garbage"

// savedGarbage is the garbage of the value log at Close. Files without garbage are omitted.
type savedGarbage struct {
	// Sequence is Pebble's sequence number once the setting is written. Any later write, by a
	// process that crashed or by a version that ignores the setting, therefore voids it.
	Sequence uint64                 `json:"sequence"`
	Files    map[uint64]fileGarbage `json:"files"`
	// BackedUp is set by MarkBackedUp. It is stored here because only one setting can be the last write.
	BackedUp bool `json:"backed_up,omitempty"`
}

// MarkBackedUp makes Close record that a backup has the state of the store. A full disk may prevent that.
func (db *DB) MarkBackedUp() { db.garbage.isBackedUp.Store(true) }

// WasBackedUp reports whether the last Close followed MarkBackedUp, and no release has written between it and Open.
func (db *DB) WasBackedUp() bool { return db.garbage.wasBackedUp }

// sequence returns Pebble's sequence number, which each written key increments. No Pebble snapshot
// may be open.
func (db *DB) sequence() (uint64, error) {
	now := db.kv.NewSnapshot()
	return uint64(db.kv.Metrics().Snapshots.EarliestSeqNum), now.Close()
}

// loadGarbage restores the counts that Close saved, if they are still valid.
func (db *DB) loadGarbage() error {
	v, ok, err := db.GetKey(keys.Meta(GarbageSetting))
	if err != nil {
		return err
	}
	now, err := db.sequence()
	var saved savedGarbage
	if !ok || json.Unmarshal(v, &saved) != nil || saved.Sequence != now {
		db.DistrustGarbage()
		return err
	}
	db.garbage.wasBackedUp = saved.BackedUp
	for n, f := range saved.Files {
		db.addToFile(n, f)
	}
	return err
}

// saveGarbage saves the counts for the next Open. It must be the last write, and nothing else may
// be using the store.
func (db *DB) saveGarbage() error {
	files, known := db.garbage.files, false
	for _, n := range db.values.Files.UpTo(math.MaxUint64) {
		known = known || !files[n].Unknown
	}
	backedUp := db.garbage.isBackedUp.Load()
	if (!known && !backedUp) || db.volume.Full() {
		return nil
	}
	now, err := db.sequence()
	if err != nil {
		return err
	}
	v, err := json.Marshal(savedGarbage{now, files, backedUp})
	if err != nil {
		return err
	}
	// Corrupt settings are overwritten like outdated ones.
	if old, _, err := db.GetKey(keys.Meta(GarbageSetting)); err == nil && bytes.Equal(old, v) {
		return nil
	}
	v, err = json.Marshal(savedGarbage{now + 2, files, backedUp})
	if err != nil { // the setting and its copy
		return err
	}
	return db.WriteDirectly(false, func(b *kv.Batch) error { return SetSetting(b, GarbageSetting, v) })
}
