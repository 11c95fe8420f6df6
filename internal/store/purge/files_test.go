package purge

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable/block"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/plaintext"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/tuning"
)

// openManual opens a database that runs only manual compactions.
func openManual(t *testing.T) *DB { return openCompressing(t, pebble.DBCompressionNone) }

func openCompressing(t *testing.T, compression pebble.DBCompressionSettings) *DB {
	var merging atomic.Bool
	o := &pebble.Options{FS: vfs.NewMem(), FormatMajorVersion: pebble.FormatValueSeparation, DisableAutomaticCompactions: true}
	o.MaxManifestFileSize = 2 * paddingBytes
	o.TargetFileSizes[0] = 1 << 20
	for level := 1; level < len(o.TargetFileSizes); level++ {
		o.TargetFileSizes[level] = 4 << 10 // so that several sstables share a blob file
	}
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return compression })
	o.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		p := pebble.ValueSeparationPolicy{Enabled: true, MinimumSize: 256, MaxBlobReferenceDepth: math.MaxInt32, TargetGarbageRatio: 1}
		if merging.Load() {
			p.MaxBlobReferenceDepth = 0
		}
		return p
	}
	blobs := tuning.NewBlobMerger(tuning.BlobOptions{})
	o.Experimental.SpanPolicyFunc = func(from []byte) (pebble.SpanPolicy, []byte, error) {
		return pebble.SpanPolicy{}, blobs.SpanEnd(from, []byte{0xff}), nil
	}
	db, err := pebble.Open("db", o)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	compact := func(ctx context.Context, from, to []byte) error { return db.Compact(ctx, from, to, false) }
	return &DB{Pebble: db, FS: o.FS, Dir: "db", Report: func(string, int, int) {}, Compact: compact,
		Cut: blobs.Cut,
		Apply: func(build func(*pebble.Batch) error) error {
			b := db.NewBatch()
			return errors.Join(build(b), b.Commit(pebble.NoSync), b.Close())
		},
		Merge: func(ctx context.Context, from, to []byte) error {
			merging.Store(true)
			defer merging.Store(false)
			return compact(ctx, from, to)
		},
		SpareBytes: func() int64 { return 1 << 40 },
		Tidy:       func() error { return nil },
	}
}

// filesWith returns the sstables and blob files that contain a text.
func filesWith(t *testing.T, d *DB, text string) (found []string) {
	synctest.Wait() // Pebble removes obsolete files in the background
	names, err := d.FS.List(d.Dir)
	require.NoError(t, err)
	for _, name := range names {
		if !isPebbleData(name) {
			continue
		}
		f, err := d.FS.Open(d.FS.PathJoin(d.Dir, name))
		require.NoError(t, err)
		b, err := io.ReadAll(f)
		require.NoError(t, errors.Join(err, f.Close()))
		if plaintext.Contains(b, []byte(text)) {
			found = append(found, name)
		}
	}
	return found
}

// The live values of a blob file are larger than the free space, but fit many times once they are compressed.
func TestRewriteBlobsCountsOnCompressionAsLastResort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const values, valueBytes = 100, 4000
		// Without its assembly code, MinLZ leaves such a run of zeros uncompressed.
		d := openCompressing(t, pebble.UniformDBCompressionSettings(block.SnappyCompression))
		key := func(i int) []byte { return keys.Entry(keys.KindData, 1, base.Offset(i)) }
		for i := range values {
			require.NoError(t, d.Pebble.Set(key(i), fmt.Appendf(make([]byte, valueBytes), "value %d.", i), pebble.NoSync))
		}
		require.NoError(t, errors.Join(d.Pebble.Flush(), d.Pebble.Delete(key(7), pebble.NoSync), d.Pebble.Flush()))
		require.NoError(t, d.Compact(t.Context(), key(0), key(values)))
		require.NotEmpty(t, filesWith(t, d, "value 7."))

		d.SpareBytes = func() int64 { return int64(d.Pebble.Metrics().BlobFiles.LiveSize) }
		require.ErrorIs(t, d.RewriteBlobs(t.Context()), ErrNoSpace)
		d.SpareBytes = func() int64 { return values * valueBytes / 4 }
		require.NoError(t, d.RewriteBlobs(t.Context()))
		require.Empty(t, filesWith(t, d, "value 7."))
	})
}

func TestRewriteBlobsRemovesUnusedValues(t *testing.T) {
	const partitions, perPartition = 4, 20
	for name, kind := range map[string]byte{"batches": keys.KindData, "rows": keys.KindRows} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, d := t.Context(), openManual(t)
				key := func(i int) []byte {
					return fmt.Appendf(keys.Partition(kind, base.PartitionID(1+i/perPartition)), "key%03d", i)
				}
				value := func(i int) []byte { return bytes.Repeat(fmt.Appendf(nil, "value%03d", i), 64) }
				for i := range partitions * perPartition {
					require.NoError(t, d.Pebble.Set(key(i), value(i), pebble.NoSync))
				}
				require.NoError(t, d.Pebble.Flush())
				const deleted = perPartition + 3
				require.NoError(t, errors.Join(d.Pebble.Delete(key(deleted), pebble.NoSync), d.Pebble.Flush()))
				last, err := d.AwaitSnapshots(ctx)
				require.NoError(t, err)
				require.NoError(t, d.RewriteTables(ctx, Spans(nil), last))
				tables, blobs, err := d.files()
				require.NoError(t, err)
				require.Greater(t, len(tables), partitions)
				require.Len(t, blobs, 1)
				require.NotEmpty(t, filesWith(t, d, string(value(deleted))))

				live := int64((partitions*perPartition - 1) * len(value(0)))
				d.SpareBytes = func() int64 { return live - 1 }
				require.ErrorIs(t, d.RewriteBlobs(ctx), ErrNoSpace)
				d.SpareBytes = func() int64 { return live + live/4 }
				require.NoError(t, d.RewriteBlobs(ctx))
				require.NoError(t, d.AwaitRemoval(ctx, nil, 0, func(string) bool { return false }))

				require.Empty(t, filesWith(t, d, string(value(deleted))))
				for i := range partitions * perPartition {
					got, closer, err := d.Pebble.Get(key(i))
					if i == deleted {
						require.ErrorIs(t, err, pebble.ErrNotFound)
						continue
					}
					require.NoError(t, err)
					require.Equal(t, value(i), got)
					require.NoError(t, closer.Close())
				}
			})
		})
	}
}
