package privacy

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/plaintext"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// A marker is markerPrefix and markerLen random characters. A few precede it, because an sstable omits the part of a key
// that equals the previous key.
const markerPrefix, markerLen = "~marker~", 26

// markers maps each marker to what it stands for.
type markers map[string]string

// new returns a text of at least size bytes that has a new marker.
func (m markers) new(what string, size int) []byte {
	id := rand.Text()
	m[id] = what
	return []byte(rand.Text()[:8] + markerPrefix + id + strings.Repeat(".", max(0, size-42)))
}

// in returns what the files below dir have markers of, each with one of those files.
func (m markers) in(t *testing.T, fsys vfs.FS, dir string) map[string]string {
	found := make(map[string]string)
	names, _ := fsys.List(dir) // a file may vanish at any time
	for _, name := range names {
		path := fsys.PathJoin(dir, name)
		if info, err := fsys.Stat(path); err == nil && info.IsDir() {
			maps.Copy(found, m.in(t, fsys, path))
			continue
		}
		f, err := fsys.Open(path)
		if err != nil {
			continue
		}
		data, err := io.ReadAll(f)
		require.NoError(t, err)
		require.NoError(t, f.Close())
		for _, plain := range decompressed(name, data) {
			for _, rest := range bytes.Split(plain, []byte(markerPrefix))[1:] {
				if what, ok := m[string(rest[:min(markerLen, len(rest))])]; ok {
					found[what] = path
				}
			}
		}
	}
	return found
}

// requireAll fails unless the search finds every kind of marker, which shows that it would.
func (m markers) requireAll(t *testing.T, fsys vfs.FS, dir string) {
	t.Helper()
	synctest.Wait() // a flush or a compaction would move markers to a file that the search has not listed
	require.ElementsMatch(t, slices.Compact(slices.Sorted(maps.Values(m))), slices.Collect(maps.Keys(m.in(t, fsys, dir))))
}

// decompressed returns a file with its blocks, the entries that it has as an sstable, and the records of any batches in either.
func decompressed(name string, data []byte) [][]byte {
	all := [][]byte{plaintext.Of(data)}
	if strings.HasSuffix(name, ".sst") {
		all = append(all, entries(data))
	}
	if strings.HasSuffix(name, ".log") {
		all = append(all, withoutChunkHeaders(data))
	}
	unpack := recordbatch.NewDecompressor(0)
	for _, b := range all {
		const lengthAt, magicAt, headerLen = 8, 16, 61
		for i := 0; i+headerLen <= len(b); i++ {
			end := i + lengthAt + 4 + int(binary.BigEndian.Uint32(b[i+lengthAt:])&0xffffff)
			if b[i+magicAt] != 2 || b[i+lengthAt] != 0 || end > len(b) || end < i+headerLen {
				continue
			}
			var it recordbatch.Iterator
			if _, err := recordbatch.Verify(b[i:end]); err == nil && it.Reset(b[i:end], unpack) == nil {
				for it.Next() {
					all = append(all, slices.Concat(it.Record().Key, it.Record().Value, it.Record().RawHeaders))
				}
			}
		}
	}
	return all
}

// withoutChunkHeaders joins the blocks of a write-ahead log. The header at the start of each may be within a marker.
func withoutChunkHeaders(data []byte) (joined []byte) {
	const blockBytes, typeAt, typesPerFormat = 32 << 10, 6, 4
	headerBytes := []int{7, 11, 19} // by format
	for block := range slices.Chunk(data, blockBytes) {
		if len(block) > typeAt {
			if format := int(block[typeAt]-1) / typesPerFormat; format < len(headerBytes) {
				block = block[min(headerBytes[format], len(block)):]
			}
		}
		joined = append(joined, block...)
	}
	return joined
}

func TestSearchFindsAMarkerAcrossBlocks(t *testing.T) {
	standalone(t, func(t *testing.T, l *leat.Log, disk *faultdisk.Disk) {
		m := markers{}
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		for range 50 {
			var value []byte
			for range 80 {
				value = append(value, m.new(fmt.Sprint(len(m)), 0)...)
			}
			fixture.Produce(t, l, "t", 0, string(value))
		}
		synctest.Wait()
		require.Equal(t, len(m), len(m.in(t, disk.FS(), dir)))
	})
}

// entries returns the keys and values of an sstable, including hidden ones. An incomplete sstable has none.
func entries(data []byte) (all []byte) {
	r, err := sstable.NewMemReader(data, sstable.ReaderOptions{})
	if err != nil {
		return nil
	}
	defer r.Close()
	it, err := r.NewPointIter(context.Background(), sstable.IterOptions{BlobContext: sstable.DebugHandlesBlobContext, FilterBlockSizeLimit: sstable.NeverUseFilterBlock,
		ReaderProvider: sstable.MakeTrivialReaderProvider(r)})
	if err != nil {
		panic(err)
	}
	defer it.Close()
	for kv := it.First(); kv != nil; kv = it.Next() {
		value, _, err := kv.Value(nil)
		if err != nil {
			panic(err)
		}
		all = append(append(all, kv.K.UserKey...), value...)
	}
	return all
}
