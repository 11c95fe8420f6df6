package purge

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/store/tuning"
)

// spacePatience is how long RewriteBlobs waits for space. Pebble removes replaced files in the background.
const spacePatience = 5 * time.Second

// ErrNoSpace means that the disk has no space for a copy of the live values of a blob file.
var ErrNoSpace = errors.New("no space to copy the values of a blob file")

// blob describes a blob file.
type blob struct {
	name string
	// size is that of its values, and used that of those which sstables reference.
	size, used int64
	// kind is the key kind of its values. Each sstable has one kind, and a blob file is written with one sstable.
	kind byte
}

func (b blob) garbage() int64 { return max(0, b.size-b.used) }

// files returns the names of the live sstables, and the live blob files by id.
func (d *DB) files() (tables map[string]bool, blobs map[uint64]blob, err error) {
	version, pin, err := tuning.PinVersion(d.Pebble, d.Pebble.DebugCurrentVersion)
	if err != nil {
		return nil, nil, err
	}
	tables, blobs = make(map[string]bool), make(map[uint64]blob)
	for b := range version.BlobFiles.All() {
		blobs[uint64(b.FileID)] = blob{name: fmt.Sprintf("%s.blob", b.Physical.FileNum), size: int64(b.Physical.ValueSize)}
	}
	for _, level := range version.Levels {
		for t := range level.All() {
			tables[fmt.Sprintf("%s.sst", t.TableBacking.DiskFileNum)] = true
			for _, ref := range t.BlobReferences {
				b := blobs[uint64(ref.FileID)]
				b.used, b.kind = b.used+int64(ref.ValueSize), t.Smallest().UserKey[0]
				blobs[uint64(ref.FileID)] = b
			}
		}
	}
	return tables, blobs, pin.Close()
}

// UnusedBlobBytes returns the size of the values in blob files that no sstable references.
func UnusedBlobBytes(m *pebble.Metrics) int64 {
	return max(0, int64(m.BlobFiles.ValueSize)-int64(m.BlobFiles.ReferencedValueSize))
}

// ReclaimBlobs frees unused values while they exceed a share of all values, which ratio returns, and at least bytesMin.
// It removes the blob files that exceed that share themselves, and copies at most their garbage divided by the share.
// Files whose removal would copy more, or would not fit on the disk, stay.
func (d *DB) ReclaimBlobs(ctx context.Context, ratio func() float64, bytesMin int64) error {
	var untried map[uint64]blob // a file is tried once, and newer ones are left to the next call
	for {
		m, r := d.Pebble.Metrics(), ratio()
		unused := UnusedBlobBytes(m)
		if unused < bytesMin || float64(unused) <= r*float64(m.BlobFiles.ValueSize) {
			return nil
		}
		_, blobs, err := d.files()
		if err != nil {
			return err
		}
		if untried == nil {
			untried = maps.Clone(blobs)
		}
		maps.DeleteFunc(blobs, func(id uint64, b blob) bool {
			_, ok := untried[id]
			return !ok || float64(b.garbage()) <= r*float64(b.size)
		})
		tried, err := d.removeSome(ctx, blobs, r)
		if err != nil || len(tried) == 0 {
			return err
		}
		for _, id := range tried {
			delete(untried, id)
		}
	}
}

// RewriteBlobs removes all blob files that have unused values now, whatever that copies. It returns ErrNoSpace
// if the disk has had no space for the values of any remaining file for spacePatience.
func (d *DB) RewriteBlobs(ctx context.Context) error {
	_, waiting, err := d.files()
	if err != nil {
		return err
	}
	maps.DeleteFunc(waiting, func(_ uint64, b blob) bool { return b.garbage() == 0 })
	fitted := time.Now()
	return d.await(ctx, "rewriting blob files", func() (left []string, err error) {
		_, now, err := d.files()
		if err != nil {
			return nil, err
		}
		for id := range waiting {
			if b, ok := now[id]; ok {
				waiting[id], left = b, append(left, fmt.Sprintf("%s with %d live bytes", b.name, b.used))
			} else {
				delete(waiting, id)
			}
		}
		if len(left) == 0 {
			return nil, nil
		}
		tried, err := d.removeSome(ctx, waiting, 0)
		if len(tried) > 0 {
			fitted = time.Now()
		} else if err == nil && time.Since(fitted) >= spacePatience {
			err = fmt.Errorf("%w: %s", ErrNoSpace, left[0])
		}
		return left, err
	})
}

// removeSome moves the live values out of as many of the files as the disk has space for, and returns their ids. It
// copies at most their garbage divided by ratio. A file outlasts this if a Pebble snapshot still reads a deleted value in it.
func (d *DB) removeSome(ctx context.Context, blobs map[uint64]blob, ratio float64) (ids []uint64, err error) {
	// Other writes continue, so half of the space is left to them if any file allows that.
	spare := d.SpareBytes()
	limits := []int64{spare / 2, spare}
	// The sizes of values are those before compression, so these copies always fit. The last resort expects them to compress
	// half as well as all values have. If they do not, the merge is abandoned.
	if m := d.Pebble.Metrics().BlobFiles; m.ValueSize > 2*m.LiveSize {
		limits = append(limits, int64(float64(spare/2)*float64(m.ValueSize)/float64(m.LiveSize)))
	}
	for _, limit := range limits {
		ids, err = d.removeWithin(ctx, blobs, ratio, limit)
		if err != nil || len(ids) > 0 {
			break
		}
	}
	return ids, err
}

// removeWithin is removeSome for a given amount of space.
//
// A file is freed only after the last of its values has moved, so the copies of all chosen files must fit at once.
// The oldest files go first: files of the same age have adjacent batches of each partition, which one merge can copy.
func (d *DB) removeWithin(ctx context.Context, blobs map[uint64]blob, ratio float64, space int64) ([]uint64, error) {
	var byKind [256][]uint64 // scattered rows that cost too much must not keep batches from being freed
	var used [256]int64
	for _, id := range slices.Sorted(maps.Keys(blobs)) {
		if b := blobs[id]; b.used <= space-used[b.kind] {
			byKind[b.kind], used[b.kind] = append(byKind[b.kind], id), used[b.kind]+b.used
		}
	}
	for _, ids := range byKind {
		for ; len(ids) > 0; ids = ids[:len(ids)/2] {
			var garbage int64
			for _, id := range ids {
				garbage += blobs[id].garbage()
			}
			limit := space
			if ratio*float64(limit) > float64(garbage) {
				limit = int64(float64(garbage) / ratio)
			}
			p, fits, err := d.planMerges(ctx, ids, limit)
			if err != nil {
				return nil, err
			}
			if fits {
				p.joinPieces(limit, garbage/2, d.SmallFileBytes)
				return ids, d.merge(ctx, p)
			}
		}
	}
	return nil, nil
}
