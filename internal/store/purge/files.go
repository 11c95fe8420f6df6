package purge

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/store/keys"
)

const (
	manifestPrefix = "MANIFEST-"
	// paddingBytes is the size of the keys of one flush. The MANIFEST gets each key twice, which fills it.
	paddingBytes = 32 << 10
	// paddingTablesMax is the number of sstables of one flush.
	paddingTablesMax = 256
)

func manifestNumber(name string) (n uint64, ok bool) {
	digits, ok := strings.CutPrefix(name, manifestPrefix)
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, ok && err == nil
}

// ReplaceManifest makes the current MANIFEST obsolete, and returns its number.
//
// Pebble has no call for that. It starts a new MANIFEST once the current one is large and has more changes than there
// are sstables, and it keeps one predecessor. ReplaceManifest therefore adds and removes sstables with a tombstone each.
func (d *DB) ReplaceManifest(ctx context.Context) (replaced uint64, err error) {
	seen := make(map[uint64]bool)
	for {
		names, err := d.FS.List(d.Dir)
		if err != nil {
			return 0, err
		}
		first, tables := len(seen) == 0, 0
		for _, name := range names {
			if n, ok := manifestNumber(name); ok {
				seen[n] = true
			} else if strings.HasSuffix(name, ".sst") {
				tables++
			}
		}
		numbers := slices.Sorted(maps.Keys(seen))
		if len(numbers) == 0 {
			return 0, fmt.Errorf("%s has no MANIFEST", d.Dir)
		}
		if first {
			replaced = numbers[len(numbers)-1]
		}
		successors := len(numbers) - 1 - slices.Index(numbers, replaced)
		d.Report("replacing the MANIFEST", successors, 2)
		if successors >= 2 {
			return replaced, nil
		}
		if err := d.pad(ctx, min(tables/2+2, paddingTablesMax)); err != nil {
			return 0, fmt.Errorf("replacing the MANIFEST: %w", err)
		}
	}
}

func (d *DB) pad(ctx context.Context, tables int) error {
	err := d.Apply(func(b *pebble.Batch) (err error) {
		for i := range tables {
			err = errors.Join(err, b.Delete(append([]byte{keys.KindPadding, byte(i)}, bytes.Repeat([]byte{0}, paddingBytes/tables)...), nil))
		}
		return err
	})
	if err = errors.Join(err, ctx.Err(), d.Tidy()); err != nil {
		return err
	}
	return d.Compact(ctx, []byte{keys.KindPadding}, []byte{keys.KindPadding, 0xff, 1})
}

// AwaitRemoval waits until the sstables and blob files that are obsolete now, the MANIFESTs up to a number, and the files
// for which also returns true are gone, both from the directory and from the given subdirectories.
func (d *DB) AwaitRemoval(ctx context.Context, subdirs []string, manifest uint64, also func(path string) bool) error {
	var obsolete map[string]bool // by name, since a checkpoint in progress may yet link a file
	return d.await(ctx, "waiting for the removal of files", func() (left []string, err error) {
		paths, err := d.list(d.Dir, false)
		for _, dir := range subdirs {
			more, failed := d.list(d.FS.PathJoin(d.Dir, dir), true)
			paths, err = append(paths, more...), errors.Join(err, failed)
		}
		live, blobs, failed := d.files() // after the listing, so that a file that has just become live counts as such
		if err = errors.Join(err, failed); err != nil {
			return nil, err
		}
		for _, b := range blobs {
			live[b.name] = true
		}
		first := obsolete == nil
		if first {
			obsolete = make(map[string]bool)
		}
		for _, path := range paths {
			name := d.FS.PathBase(path)
			if n, ok := manifestNumber(name); first && (ok && n <= manifest || isPebbleData(name) || also(path)) {
				obsolete[name] = true
			}
			if live[name] {
				delete(obsolete, name)
			} else if obsolete[name] {
				left = append(left, path)
			}
		}
		return left, nil
	})
}

// isPebbleData reports whether a name is that of an sstable or a blob file. The program may keep other files in the directory.
func isPebbleData(name string) bool {
	digits, suffix, _ := strings.Cut(name, ".")
	_, err := strconv.ParseUint(digits, 10, 64)
	return err == nil && (suffix == "sst" || suffix == "blob")
}

// list returns the paths in a directory, which need not exist. If deep is set, it returns the files below it.
func (d *DB) list(dir string, deep bool) (paths []string, err error) {
	names, err := d.FS.List(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	for _, name := range names {
		below := []string{d.FS.PathJoin(dir, name)}
		if deep {
			if info, err := d.FS.Stat(below[0]); err == nil && info.IsDir() { // otherwise the next listing decides
				below, err = d.list(below[0], true)
				if err != nil {
					return nil, err
				}
			}
		}
		paths = append(paths, below...)
	}
	return paths, err
}
