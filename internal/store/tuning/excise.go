package tuning

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage"
	"github.com/cockroachdb/pebble/v2/sstable"

	"github.com/leatlog/leat/internal/base/goroutine"
)

// OpenTable opens an sstable by its file number.
type OpenTable func(file uint64) (*sstable.Reader, error)

// Excise is DB.Excise, but never removes keys beside the span.
//
// Pebble v2.1.7 reads a local sstable to find the bounds of what remains, and takes a failed read for "nothing remains".
// Excise therefore tries those reads first. It hides the unreadable sstables, which Pebble then cuts exactly at the span
// without reading them. If a read still fails, ReadFailed returns false.
func (g *guard) Excise(db *pebble.DB, span pebble.KeyRange, open OpenTable) error {
	hidden, err := unreadableAtCut(db, span, open)
	if err != nil {
		return err
	}
	g.excising.Add(1)
	defer g.excising.Add(-1)
	id := goroutine.Current()
	g.excises.Store(id, hidden)
	defer g.excises.Delete(id)
	return db.Excise(context.Background(), span)
}

// unreadableAtCut returns the files that a span cuts where they cannot be read. It returns the error of the read instead
// if Pebble would give the remains invalid bounds, which make it panic. That happens with range keys, and with a
// key at the end of the span that is a range deletion or the last one, because the new lower bound has sequence number 0.
func unreadableAtCut(db *pebble.DB, span pebble.KeyRange, open OpenTable) (_ map[uint64]bool, err error) {
	version, pin, err := PinVersion(db, db.DebugCurrentVersion)
	if err != nil {
		return nil, err
	}
	defer func() { err = cmp.Or(err, pin.Close()) }()
	unreadable, mustRead := make(map[uint64]bool), make(map[uint64]bool) // virtual sstables can share a file
	var cause error
	bounds := span.UserKeyBounds()
	for _, level := range version.Levels {
		for t := range level.All() {
			first, last := t.Smallest().UserKey, t.Largest().UserKey
			left, right := bytes.Compare(first, span.Start) < 0, !bounds.End.IsUpperBoundForInternalKey(bytes.Compare, t.Largest())
			if !t.Overlaps(bytes.Compare, &bounds) || !left && !right {
				continue
			}
			file := uint64(t.TableBacking.DiskFileNum)
			undeleted := t.StatsValid() && t.Stats.NumDeletions == 0
			r, err := open(file)
			if err == nil {
				undeleted = undeleted || noDeletionCovers(r, span.End)
				_, err = r.EstimateDiskUsage(first, last, sstable.NoReadEnv)
				err = cmp.Or(err, readAtCut(r, span, left, right), r.Close())
			}
			if err != nil {
				unreadable[file], cause = true, fmt.Errorf("reading %06d.sst: %w", file, err)
			}
			validRight := t.LargestSeqNum == 0 || undeleted && !bytes.Equal(last, span.End)
			mustRead[file] = mustRead[file] || t.HasRangeKeys || right && !validRight
			if unreadable[file] && mustRead[file] {
				return nil, cause
			}
		}
	}
	return unreadable, nil
}

// noDeletionCovers reports whether the range deletions of an sstable are readable, and none covers a key.
func noDeletionCovers(r *sstable.Reader, key []byte) bool {
	it, err := r.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil || it == nil {
		return err == nil
	}
	defer it.Close()
	deletion, err := it.SeekGE(key)
	return err == nil && (deletion == nil || bytes.Compare(deletion.Start, key) > 0)
}

// readAtCut reads the blocks with which Pebble bounds the left and right remains of an sstable.
func readAtCut(r *sstable.Reader, span pebble.KeyRange, left, right bool) error {
	deletions, err := r.NewRawRangeDelIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil {
		return err
	} else if deletions != nil {
		deletions.Close()
	}
	rangeKeys, err := r.NewRawRangeKeyIter(context.Background(), sstable.NoFragmentTransforms, sstable.NoReadEnv)
	if err != nil {
		return err
	} else if rangeKeys != nil {
		rangeKeys.Close()
	}
	it, err := r.NewIter(sstable.NoTransforms, nil, nil, sstable.DebugHandlesBlobContext)
	if err != nil {
		return err
	}
	if left {
		it.SeekLT(span.Start, 0)
	}
	if right && it.Error() == nil {
		it.SeekGE(span.End, 0)
	}
	return cmp.Or(it.Error(), it.Close())
}

// Excising reports whether this goroutine is in Excise. It must be Pebble's DisableIngestAsFlushable, because an
// excise that becomes part of a flush reads all its sstables.
func (g *guard) Excising() bool { return g.hiddenFiles() != nil }

// hiddenFiles returns the files that this goroutine's excise must not read, or nil if it runs none.
func (g *guard) hiddenFiles() map[uint64]bool {
	if g.excising.Load() == 0 { // goroutine.Current is slow on some platforms
		return nil
	}
	found, _ := g.excises.Load(goroutine.Current())
	files, _ := found.(map[uint64]bool)
	return files
}

// exciseProvider hides sstables from Excise. The type parameters stand for Pebble's private file type and number.
type exciseProvider[T any, N ~uint64] struct {
	objstorage.Provider
	lookup func(T, N) (objstorage.ObjectMetadata, error)
	guard  *guard
}

func newExciseProvider[T any, N ~uint64](g *guard, p objstorage.Provider, lookup func(T, N) (objstorage.ObjectMetadata, error)) *exciseProvider[T, N] {
	return &exciseProvider[T, N]{p, lookup, g}
}

// Lookup returns the location of a file.
func (p *exciseProvider[T, N]) Lookup(kind T, file N) (objstorage.ObjectMetadata, error) {
	if hidden := p.guard.hiddenFiles(); hidden[uint64(file)] {
		return objstorage.ObjectMetadata{}, errors.New("the file is hidden from an excise")
	}
	return p.lookup(kind, file)
}
