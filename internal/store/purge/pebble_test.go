package purge

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"
)

// The tests in this file check the assumptions in docs/internals/dependencies.md.

func TestPebbleRewritesBottomTable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, key := openManual(t), []byte("b")
		all := pebble.KeyRange{Start: []byte("a"), End: []byte("c")}
		newest := func() pebble.SeqNum {
			tables, err := d.tables()
			require.NoError(t, err)
			require.Len(t, tables, 1)
			return tables[0].LargestSeqNum
		}
		require.NoError(t, errors.Join(d.Pebble.Set(key, []byte("secret"), nil), d.Pebble.Flush()))
		snapshot := d.Pebble.NewSnapshot()
		require.NoError(t, errors.Join(d.Pebble.Set(key, nil, nil), d.Compact(t.Context(), all.Start, all.End), snapshot.Close()))
		require.NotEmpty(t, filesWith(t, d, "secret"))
		require.NotZero(t, newest(), "dirtyChunks and Store.compactRun need a sequence number on an sstable that hides an entry")

		require.NoError(t, d.rewrite(t.Context(), all, d.Compact))
		require.Empty(t, filesWith(t, d, "secret"), "a deletion of range keys no longer makes Pebble rewrite an sstable: see rewrite and Store.overlap")
		require.Zero(t, newest(), "dirtyChunks and Store.compactRun need Pebble to zero the sequence numbers of an sstable that hides nothing")
	})
}

func TestPebbleReplacesPaddedManifest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d, paddings := openManual(t), 0
		d.Tidy = func() error {
			if paddings++; paddings > 20 {
				return errors.New("too many paddings")
			}
			return nil
		}
		replaced, err := d.ReplaceManifest(t.Context())
		require.NoError(t, err, "the padding of ReplaceManifest no longer makes Pebble start a new MANIFEST")
		d.Tidy = func() error { return nil }
		require.NoError(t, d.AwaitRemoval(t.Context(), nil, replaced, func(string) bool { return false }), "ReplaceManifest needs Pebble to keep only one earlier MANIFEST")
	})
}
