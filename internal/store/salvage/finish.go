package salvage

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// DB is the open copy.
type DB struct {
	Pebble *pebble.DB
	FS     vfs.FS
	Dir    string
	Logger *slog.Logger
	// Compact compacts the keys from one key to another, inclusive.
	Compact func(ctx context.Context, from, to []byte) error
	// ReadBatch returns the batch that a data key's value is or refers to.
	ReadBatch func(ctx context.Context, id base.PartitionID, value []byte) ([]byte, error)
	// EnableHoles raises the directory's format to one that has references to the value log.
	EnableHoles func() error
}

// Finish removes the stand-ins from the database and refills the keys that are in doubt. lossy reports that it has
// marked something as lost.
func (p *Plan) Finish(ctx context.Context, db DB) (lossy bool, err error) {
	defer recoverDamage(&err)
	if err := p.compactStandIns(ctx, db); err != nil {
		return false, err
	}
	r := &refill{DB: db, ctx: ctx, doubts: p.doubts, batch: db.Pebble.NewBatch()}
	defer func() { err = errors.Join(err, r.batch.Close()) }()
	for _, rule := range rules {
		doubts := p.doubts.within(kindSpan(rule.kind))
		if len(doubts) == 0 {
			continue
		}
		db.Logger.Info("salvage is restoring keys", "dir", db.Dir, "keys", rule.name, "ranges", len(doubts))
		if err = r.loadMembers(); err == nil {
			err = rule.refill(r, doubts)
		}
		if err == nil {
			err = r.commit()
		}
		if err != nil {
			return false, fmt.Errorf("restoring %s: %w", rule.name, err)
		}
	}
	return r.lossy, nil
}

// rules has one rule for each kind of key. A rule follows those of the kinds that it reads.
var rules = []struct {
	kind   byte
	name   string
	refill func(r *refill, doubts spans) error
}{
	{keys.KindPadding, "padding", func(*refill, spans) error { return nil }},
	{keys.KindMeta, "settings", (*refill).settings},
	{keys.KindMetaCopy, "the copy of the settings", (*refill).settings},
	{keys.KindMember, "the members of shards", (*refill).shardMembers},
	{keys.KindRaftMeta, "Raft state", (*refill).raftKeys},
	{keys.KindRaftEntry, "Raft logs", (*refill).raftKeys},
	{keys.KindShardSetting, "the settings of shards", (*refill).raftKeys},
	{keys.KindDeferred, "deferred removals", (*refill).deferredRemovals},
	{keys.KindData, "batches", (*refill).batches},
	{keys.KindIndex, "the index", (*refill).index},
	{keys.KindShard, "applied indexes", (*refill).appliedIndexes},
	{keys.KindValue, "the value log index", (*refill).valueIndex},
	{keys.KindState, "partition state", (*refill).states},
	{keys.KindProducers, "producer state", (*refill).producers},
	{keys.KindAborted, "aborted transactions", (*refill).aborted},
	{keys.KindRows, "table rows", (*refill).rows},
	{keys.KindShare, "the state of queues", (*refill).shares},
}

// compactStandIns has Pebble rewrite the stand-ins, whose sizes and references differ from those in the MANIFEST.
// It compacts one key of each, so that the work follows the file and not its key range. The key first gets a deletion
// of range keys, or Pebble would only move a file that overlaps no other.
func (p *Plan) compactStandIns(ctx context.Context, db DB) error {
	for tried := make(map[string]bool); ; {
		levels, err := db.Pebble.SSTables()
		if err != nil {
			return err
		}
		tables := slices.DeleteFunc(slices.Concat(levels...), func(t pebble.SSTableInfo) bool {
			return !slices.Contains(p.standIns, uint64(t.BackingSSTNum))
		})
		if len(tables) == 0 {
			return nil
		}
		key, name := tables[0].Smallest.UserKey, tables[0].FileNum.String()
		if tried[name] {
			return fmt.Errorf("a compaction has not rewritten sstable %s", name)
		}
		tried[name] = true
		db.Logger.Info("salvage is rewriting sstables", "dir", db.Dir, "left", len(tables))
		if err := db.Pebble.RangeKeyDelete(key, after(key), pebble.NoSync); err != nil {
			return err
		}
		if err := db.Compact(ctx, key, after(key)); err != nil {
			return err
		}
	}
}

// commitBytes is the size at which a refill commits its writes.
const commitBytes = 1 << 20

// refill is the state of the rules. Its reads see the writes up to the last commit.
type refill struct {
	DB
	ctx     context.Context
	doubts  spans
	batch   *pebble.Batch
	members map[base.PartitionID]base.ShardID // of the replicated partitions
	lossy   bool
}

// errSourceInDoubt ends a salvage that has lost some keys together with those from which they could be derived.
var errSourceInDoubt = fmt.Errorf("%w: the keys to restore them from are damaged too", storetype.ErrCorrupt)

// need returns an error if a rule's source is in doubt.
func (r *refill) need(source span) error {
	if len(r.doubts.within(source)) > 0 {
		return errSourceInDoubt
	}
	return nil
}

func (r *refill) set(key, value []byte) error { return r.wrote(r.batch.Set(key, value, nil)) }
func (r *refill) delete(key []byte) error     { return r.wrote(r.batch.Delete(key, nil)) }
func (r *refill) clear(s span) error          { return r.wrote(r.batch.DeleteRange(s.from, s.to, nil)) }

func (r *refill) wrote(err error) error {
	if err == nil && r.batch.Len() >= commitBytes {
		return r.commit()
	}
	return err
}

func (r *refill) commit() error {
	err := errors.Join(r.batch.Commit(pebble.NoSync), r.batch.Close(), r.ctx.Err())
	r.batch = r.Pebble.NewBatch()
	return err
}

// get returns nil for a key that does not exist.
func (r *refill) get(key []byte) ([]byte, error) {
	v, closer, err := r.Pebble.Get(key)
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return append([]byte{}, v...), closer.Close()
}

// iterate calls fn with an iterator over a span. A seek clears an iterator's error, so fn must not seek again after
// a move has failed.
func (r *refill) iterate(s span, fn func(it *pebble.Iterator) error) error {
	if s.empty() {
		s.to = s.from
	}
	it, err := r.Pebble.NewIter(&pebble.IterOptions{LowerBound: s.from, UpperBound: s.to})
	if err != nil {
		return err
	}
	return errors.Join(fn(it), it.Close())
}

// each calls fn at each key of a span.
func (r *refill) each(s span, fn func(it *pebble.Iterator) error) error {
	return r.iterate(s, func(it *pebble.Iterator) (err error) {
		for ok := it.First(); ok && err == nil; ok = it.Next() {
			err = fn(it)
		}
		return err
	})
}

// eachEntry calls fn for each index entry in a span.
func (r *refill) eachEntry(s span, fn func(e *entry) error) error {
	var e entry
	return r.each(s, func(it *pebble.Iterator) error {
		if err := e.decode(it); err != nil {
			return err
		}
		return fn(&e)
	})
}

// entryAt returns the index entry that move selects in a span, or nil.
func (r *refill) entryAt(s span, move func(*pebble.Iterator) bool) (e *entry, err error) {
	err = r.iterate(s, func(it *pebble.Iterator) error {
		if !move(it) {
			return nil
		}
		e = new(entry)
		return e.decode(it)
	})
	return e, err
}

// owners returns the partitions or shards that can have keys in doubts, and have a key of one of the kinds. doubts must
// be of one kind.
func owners[ID ~uint64](r *refill, doubts spans, kinds ...byte) (ids []ID, err error) {
	for _, s := range doubts {
		first, last := s.owners()
		for _, kind := range kinds {
			err := r.iterate(span{ownerKey(kind, first), ownerSpan(kind, last).to}, func(it *pebble.Iterator) error {
				for ok := it.First(); ok; ok = it.SeekGE(ownerSpan(kind, ids[len(ids)-1]).to) {
					ids = append(ids, ownerOf[ID](it.Key()))
				}
				return nil
			})
			if err != nil {
				return nil, err
			}
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids), nil
}

// eachPartition calls fn for each partition that can have keys in doubts, whether or not some are left.
func (r *refill) eachPartition(doubts spans, fn func(id base.PartitionID) error) error {
	ids, err := owners[base.PartitionID](r, doubts, doubts[0].from[0], keys.KindState, keys.KindProducers, keys.KindIndex, keys.KindData)
	for id := range r.members {
		if len(doubts.within(ownerSpan(doubts[0].from[0], id))) > 0 {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	for _, id := range slices.Compact(ids) {
		if err != nil {
			break
		}
		if err = fn(id); err != nil {
			err = fmt.Errorf("partition %d: %w", id, err)
		}
	}
	return err
}

// entry is an index entry with its key.
type entry struct {
	at base.Offset
	layout.IndexEntry
}

func (e *entry) decode(it *pebble.Iterator) error {
	v, err := it.ValueAndErr()
	if err != nil {
		return err
	}
	e.at = keys.EntryOffset(it.Key())
	if e.Decode(v) != nil {
		return fmt.Errorf("%w: the index entry of offset %d cannot be decoded", storetype.ErrCorrupt, e.at)
	}
	return nil
}

// next returns the offset after the batch.
func (e *entry) next() base.Offset { return e.LastOffset(e.at) + 1 }

// position returns the end of the batch's data key.
func (e *entry) position() base.Offset {
	if e.Position == 0 {
		return e.at
	}
	return base.Offset(e.Position)
}
