package store

import (
	"fmt"
	"path"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/sim/plaintext"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/test/testenv"
)

// jsonEvent returns about 400 bytes, of which 24 are random.
func jsonEvent(i int) string {
	return fmt.Sprintf(`{"id":"%x","type":"order.created","source":"checkout-service","schema_version":"1.3.0","currency":"EUR",`+
		`"item":{"sku":"SKU-%d","quantity":1,"price_cents":1999},"payment_method":"credit_card","channel":"web",`+
		`"shipping":{"country":"DE","carrier":"dhl","service":"standard"},"consent":{"marketing":false,"analytics":true}}`, testenv.Noise(24, i), i%50)
}

const tableEvents = 2000

// openEventTable returns a flushed store with a table of tableEvents rows, each in a batch of its own. It never compacts.
func openEventTable(t *testing.T, fs db.FS, value func(int) string) (*Store, *Partition) {
	s, p := openPartition(t, db.Options{FS: fs, HoldCompactions: func() bool { return true }})
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	require.NoError(t, p.KeepRows(true))
	for i, key := range numbered(0, tableEvents) {
		put(t, p, key, value(i))
	}
	require.NoError(t, s.Flush())
	return s, p
}

func TestBatchesAndRowsAreCompressedUnlessTheyAreRandom(t *testing.T) {
	s, p := openEventTable(t, db.NewMemFS(), jsonEvent)
	blobs := s.KV().Metrics().BlobFiles
	require.Less(t, blobs.LiveSize, blobs.ValueSize/7)
	rows, err := s.SSTableCompression(keys.KindRows)
	require.NoError(t, err)
	require.Greater(t, rows, 3.0)
	require.Greater(t, p.SizeBytes(), int64(tableEvents*len(jsonEvent(0))), "RetentionBytes counts the batches as consumers get them")
	m := s.Metrics()
	require.Equal(t, blobs.ValueSize-blobs.LiveSize, m.UncompressedBytes-m.DiskBytes)

	fs := db.NewMemFS()
	s, _ = openEventTable(t, fs, func(i int) string { return string(testenv.Noise(400, i)) })
	m = s.Metrics()
	require.Equal(t, m.DiskBytes, m.UncompressedBytes)
	large := 0
	for name, file := range readFiles(t, fs, "log") {
		if path.Ext(name) != ".log" && len(file) > tableEvents*400 {
			large++
			require.Less(t, len(plaintext.Of(file)), len(file)*21/20, "only the index of %s may be compressed", name)
		}
	}
	require.Equal(t, 2, large, "the batches and the rows")
}

// A lookup of a row decompresses a whole block, and batches compress only in large ones.
func TestPebbleWritesLargeBlocksOnlyToBlobFiles(t *testing.T) {
	s, p := openEventTable(t, db.NewMemFS(), jsonEvent)
	levels, err := s.KV().SSTables(pebble.WithProperties(), pebble.WithKeyRangeFilter([]byte{keys.KindRows}, []byte{keys.KindRows + 1}))
	require.NoError(t, err)
	rows := slices.Concat(levels...)[0].Properties
	require.NotNil(t, block.CompressionProfileByName(rows.CompressionName), "the census relies on a known name")
	require.InEpsilon(t, 4<<10, (rows.RawKeySize+rows.RawValueSize)/rows.NumDataBlocks, 0.2)

	it, err := s.KV().NewIter(p.bounds(keys.KindData, 0, tableEvents))
	require.NoError(t, err)
	defer func() { require.NoError(t, it.Close()) }()
	require.True(t, it.First())
	before := it.Stats().InternalStats.BlockBytes
	_, err = it.ValueAndErr()
	require.NoError(t, err)
	blobs := s.KV().Metrics().BlobFiles
	read := it.Stats().InternalStats.BlockBytes - before
	require.InEpsilon(t, 32<<10, read*blobs.ValueSize/blobs.LiveSize, 0.2)
}

func TestGarbageIsReportedAfterCompression(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := openEventTable(t, db.NewMemFS(), jsonEvent)
		blobs := s.KV().Metrics().BlobFiles.LiveSize
		require.NoError(t, p.TrimTo(tableEvents/2))
		require.InEpsilon(t, blobs/2, s.Metrics().GarbageBytes, 0.05)
	})
	synctest.Test(t, func(t *testing.T) {
		s, p := openEventTable(t, db.NewMemFS(), jsonEvent)
		rows, err := s.KV().EstimateDiskUsage([]byte{keys.KindRows}, []byte{keys.KindRows + 1})
		require.NoError(t, err)
		for i, key := range numbered(0, tableEvents/2) {
			put(t, p, key, jsonEvent(-i))
		}
		require.NoError(t, s.Flush())
		sweepAfter(t, s, time.Minute)
		require.InEpsilon(t, rows/2, s.Metrics().GarbageBytes, 0.1)
	})
}

func TestMetricsTellTheSpaceThatADeletionFrees(t *testing.T) {
	for _, deleted := range []string{"small batches", "large batches"} {
		synctest.Test(t, func(t *testing.T) {
			fs := db.NewMemFS()
			s, err := Open(db.Options{Dir: "log", FS: fs, MemTableBytes: 256 << 10, ApartBytes: 8 << 10})
			require.NoError(t, err)
			defer func() { require.NoError(t, s.Close()) }()
			both := openPartitions(t, s, 2)
			for i, perBatch := range []int{10, 100} {
				for from := 0; from < 10*tableEvents; from += perBatch {
					var values []string
					for n := range perBatch {
						values = append(values, jsonEvent(from+n))
					}
					appendTo(t, both[i], sealed(t, -1, -1, -1, 1, values...))
				}
			}
			purge := func() (directory int64) {
				require.NoError(t, s.Purge(t.Context(), db.PurgeOptions{Report: func(string, int, int) {}}))
				synctest.Wait()
				for _, file := range readFiles(t, fs, "log") {
					directory += int64(len(file))
				}
				require.InDelta(t, directory, s.Metrics().DiskBytes, 150<<10, deleted)
				require.Less(t, s.Metrics().GarbageBytes, int64(100), deleted)
				return directory
			}
			before := purge()
			p := both[0]
			if deleted == "large batches" {
				p = both[1]
			}
			require.NoError(t, p.TrimTo(p.HighWatermark()))
			synctest.Wait()
			garbage := s.Metrics().GarbageBytes
			freed := before - purge()
			require.InEpsilon(t, freed, garbage, 0.25, "%s: %d bytes were freed", deleted, freed)
		})
	}
}
