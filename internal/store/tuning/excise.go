package tuning

import (
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage"

	"github.com/leatlog/leat/internal/base/goroutine"
)

// Excise is DB.Excise, but keeps the keys beside the span even if they cannot be read.
//
// Pebble v2.1.7 reads a local sstable to find the bounds of what remains, and takes a failed read for "nothing remains".
// Excise therefore hides that the sstables are local, and Pebble cuts them at the span without reading. That can yield
// invalid bounds for an sstable with range keys. Pebble still reads those few, and ReadFailed then returns false.
func (g *guard) Excise(db *pebble.DB, span pebble.KeyRange) error {
	version, pin, err := PinVersion(db, db.DebugCurrentVersion)
	if err != nil {
		return err
	}
	withRangeKeys := make(map[uint64]bool)
	for _, level := range version.RangeKeyLevels {
		for t := range level.All() {
			withRangeKeys[uint64(t.TableBacking.DiskFileNum)] = true
		}
	}
	if err := pin.Close(); err != nil {
		return err
	}
	g.excising.Add(1)
	defer g.excising.Add(-1)
	id := goroutine.Current()
	g.excises.Store(id, withRangeKeys)
	defer g.excises.Delete(id)
	return db.Excise(context.Background(), span)
}

// Excising reports whether this goroutine is in Excise. It must be Pebble's DisableIngestAsFlushable, because an
// excise that becomes part of a flush reads all its sstables.
func (g *guard) Excising() bool { return g.visibleFiles() != nil }

// visibleFiles returns the files that this goroutine's excise may read, or nil if it runs none.
func (g *guard) visibleFiles() map[uint64]bool {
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
	if visible := p.guard.visibleFiles(); visible != nil && !visible[uint64(file)] {
		return objstorage.ObjectMetadata{}, errors.New("the file is hidden from an excise")
	}
	return p.lookup(kind, file)
}
