package db

import (
	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/store/vlog"
)

// The read-ahead covers aheadFetches of a consumer's fetches, because one may be smaller than the next batch. It is
// at most aheadBytesMax.
const aheadFetches, aheadBytesMax = 2, 8 << 20

// EndFetch must be called once a consumer has got its batches, of up to fetchBytes. If it has read the value log, the page
// cache keeps the files that it has yet to read, and the disk starts on its next fetch.
func (d *DataIter) EndFetch(fetchBytes int) {
	if d.file == nil {
		d.db.values.Following()
		return
	}
	d.db.values.Reading(d.number)
	if d.Valid() {
		d.db.values.Prefetch(d.nextRefs(aheadFetches * min(fetchBytes, aheadBytesMax/aheadFetches)))
	}
}

// nextRefs returns the references among the batches that fit into a number of bytes, from the current one on. Those of
// other partitions lie between them in the files, so the kernel cannot know them.
func (d *DataIter) nextRefs(bytes int) (refs []vlog.Ref) {
	// An error in a later batch must not fail this fetch, so it goes to another iterator. The fetch of that batch reports it.
	it, err := d.Clone(pebble.CloneOptions{})
	if err != nil {
		return nil
	}
	defer it.Close()
	for ok := it.SeekGE(d.Key()); ok; ok = it.Next() {
		value := it.LazyValue()
		size := value.Len()
		var ref vlog.Ref
		isRef := false
		if size == vlog.RefLen { // a longer value may be in a blob file, which need not be read
			ref, isRef = vlog.DecodeRef(it.Value())
		}
		if isRef {
			size = int(ref.Size)
		}
		if size > bytes {
			break
		}
		bytes -= size
		if isRef {
			refs = append(refs, ref)
		}
	}
	return refs
}

// evictValuesBefore starts vlog.Log.EvictBefore, which would delay a commit. Close waits for it.
func (db *DB) evictValuesBefore(file uint64) {
	isModel := db.opts.Shrink.Values > 1 // its tiny files are not fsynced, so an eviction would write them to the disk
	if isModel || db.BeginRead() != nil {
		return
	}
	go func() {
		defer db.EndRead()
		db.values.EvictBefore(file)
	}()
}
