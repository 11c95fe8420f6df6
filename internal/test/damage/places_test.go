package damage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/test/testenv"
)

// A file is a file of an image.
type file struct {
	Path string
	Data []byte
	// Row is "" for an sstable in a level that has no row.
	Row   string
	Price price
	Parts []part
	// Shards are the shards whose data the file may hold.
	Shards []uint64
}

// A part names an offset in a file.
type part struct {
	Name   string
	Offset int64
}

// blobFooterBytes is the size of a blob file's footer, which has the offset of the index after a checksum of 4 bytes.
const blobFooterBytes = 38

// classify sets the row, the parts and the shards of a node's files.
func classify(t *testing.T, files []file, eventsShard uint64) {
	disk := faultdisk.New(0)
	require.NoError(t, restore(disk, files))
	view, err := db.Unseal(disk.FS(), dir, testenv.Keys())
	require.NoError(t, err)
	contents := func(f *file) []byte {
		opened, err := view.Open(f.Path)
		require.NoError(t, err)
		data, err := io.ReadAll(opened)
		require.NoError(t, errors.Join(err, opened.Close()))
		return data
	}
	// stored translates the parts of the contents to those of the stored file, which has a header if it is encrypted.
	stored := func(f *file, parts []part) []part {
		header := int64(len(f.Data) - len(contents(f)))
		for i := range parts {
			parts[i].Offset += header
		}
		if header > 0 {
			parts = append(parts, part{"header", header / 2})
		}
		return parts
	}
	options := &pebble.Options{FS: view, ReadOnly: true, Logger: quietLogger{pebble.DefaultLogger}}
	options.EnsureDefaults()
	db, err := pebble.Open(dir, options)
	require.NoError(t, err)
	defer func() { require.NoError(t, db.Close()) }()
	levels, err := db.SSTables()
	require.NoError(t, err)

	byPath := make(map[string]*file)
	for i := range files {
		f := &files[i]
		byPath[f.Path] = f
		if path.Ext(f.Path) == ".sst" {
			continue
		}
		r := fileRow(f.Path)
		f.Row, f.Price = r.name, r.price
		require.NotEmpty(t, f.Row, "the type of %s has no row", f.Path)
		f.Parts = stored(f, plainParts(int64(len(contents(f)))))
		switch f.Row {
		case "keyfile":
			f.Parts = plainParts(int64(len(f.Data)))
		case "blob":
			f.Parts = stored(f, blobParts(contents(f)))
		case "values": // only the topic events has large batches
			f.Shards = []uint64{eventsShard}
		case "wal", "manifest": // only the last one is in use
			if slices.ContainsFunc(files[i+1:], func(later file) bool { return fileRow(later.Path).name == f.Row }) {
				f.Price = free
			}
		}
	}
	members := shardMembers(t, db)
	for level, tables := range levels {
		for _, table := range tables {
			f := byPath[path.Join(dir, table.BackingSSTNum.String()+".sst")]
			first, last := table.Smallest.UserKey, table.Largest.UserKey
			kind := kindRows[first[0]]
			if level == 0 || level == 6 {
				f.Row, f.Price = fmt.Sprintf("%s-L%d", kind.name, level), kind.price
			}
			f.Parts = stored(f, tableParts(t, contents(f), options))
			f.Shards = shardsBetween(members, first, last)
			for _, id := range table.GetBlobReferenceFiles() {
				blob := byPath[path.Join(dir, fmt.Sprintf("%06d.blob", uint64(id)))]
				blob.Shards = append(blob.Shards, f.Shards...)
				if first[0] != keys.KindData {
					blob.Row, blob.Price = "keyblob", kind.price
				}
			}
		}
	}
}

type quietLogger struct{ pebble.Logger }

func (quietLogger) Infof(string, ...any) {}

func plainParts(size int64) []part {
	if size == 0 {
		return []part{{"empty", 0}}
	}
	return []part{{"first", size / 16}, {"middle", size / 2}, {"last", size - 1 - size/16}}
}

func blobParts(data []byte) []part {
	footer := int64(len(data) - blobFooterBytes)
	index := int64(binary.LittleEndian.Uint64(data[footer+4:]))
	return append(plainParts(index), part{"index", (index + footer) / 2}, part{"footer", footer + 4})
}

func tableParts(t *testing.T, data []byte, options *pebble.Options) (parts []part) {
	r, err := sstable.NewMemReader(data, options.MakeReaderOptions())
	require.NoError(t, err)
	defer func() { require.NoError(t, r.Close()) }()
	layout, err := r.Layout()
	require.NoError(t, err)
	add := func(name string, offset, length uint64) {
		if length > 0 {
			parts = append(parts, part{name, int64(offset + length/2)})
		}
	}
	n := len(layout.Data)
	for i, block := range layout.Data {
		switch i {
		case 0:
			add("first", block.Offset, block.Length)
		case n - 1:
			add("last", block.Offset, block.Length)
		case n / 2:
			add("middle", block.Offset, block.Length)
		}
	}
	add("rangedel", layout.RangeDel.Offset, layout.RangeDel.Length)
	add("index", layout.Index[0].Offset, layout.Index[0].Length)
	// The last bytes are the magic number. Parts of the footer are padding.
	add("footer", uint64(len(data)-8), 1)
	return parts
}

// shardMembers returns the shard of each partition.
func shardMembers(t *testing.T, db *pebble.DB) map[uint64]uint64 {
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: []byte{keys.KindMember}, UpperBound: []byte{keys.KindMember + 1}})
	require.NoError(t, err)
	members := make(map[uint64]uint64)
	for ok := it.First(); ok; ok = it.Next() {
		members[binary.BigEndian.Uint64(it.Key()[keys.ShardLen:])] = binary.BigEndian.Uint64(it.Key()[1:])
	}
	require.NoError(t, it.Close())
	return members
}

// shardsBetween returns the shards that may have keys in the range of an sstable.
func shardsBetween(members map[uint64]uint64, first, last []byte) (shards []uint64) {
	id := func(key []byte) uint64 {
		return binary.BigEndian.Uint64(append(slices.Clone(key[1:]), make([]byte, 8)...))
	}
	switch first[0] {
	case keys.KindPadding, keys.KindMeta, keys.KindMetaCopy, keys.KindValue:
		return nil
	case keys.KindRaftMeta, keys.KindRaftEntry, keys.KindShard, keys.KindMember, keys.KindShardSetting, keys.KindDeferred:
		shards = slices.Collect(maps.Values(members))
	default:
		for partition, shard := range members {
			if id(first) <= partition && (partition <= id(last) || last[0] != first[0]) {
				shards = append(shards, shard)
			}
		}
	}
	slices.Sort(shards)
	return slices.Compact(shards)
}
