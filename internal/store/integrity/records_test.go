package integrity

import (
	"bytes"
	"encoding/hex"
	"testing"

	"github.com/cockroachdb/pebble/v2/record"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

// pebbleFile returns a file that Pebble's writer has filled with records of the given sizes.
func pebbleFile(t testing.TB, k kind, sizes ...int) []byte {
	var file bytes.Buffer
	var w interface {
		WriteRecord([]byte) (int64, error)
		Close() error
	} = record.NewWriter(&file)
	if k == kindWAL {
		w = record.NewLogWriter(&file, 7, record.LogWriterConfig{WriteWALSyncOffsets: func() bool { return true }})
	}
	for _, size := range sizes {
		_, err := w.WriteRecord(bytes.Repeat([]byte{1}, size))
		require.NoError(t, err)
	}
	require.NoError(t, w.Close())
	return file.Bytes()
}

func TestPebbleRecordsAtBlockBorders(t *testing.T) {
	for _, k := range []kind{kindManifest, kindWAL} {
		for size := blockBytes - 3*syncCountHeader; size <= blockBytes; size++ {
			for _, sizes := range [][]int{{size}, {size, 2 * blockBytes, 1}} {
				file, got := pebbleFile(t, k, sizes...), []int(nil)
				s, err := scanRecords(bytes.NewReader(file), fileID{k, 7}, func(b []byte) { got = append(got, len(b)) })
				const changed = "scanRecords disagrees with Pebble's format of the MANIFEST or the WAL"
				require.NoError(t, err, changed)
				require.Equal(t, sizes, got, changed)
				require.Equal(t, scan{bytes: int64(len(file)), closed: k == kindWAL}, s, changed)
			}
		}
	}
}

// A power loss can drop any sector that was not fsynced, and keep later ones.
func TestScanRecordsAcceptsTornTail(t *testing.T) {
	for k, sizes := range map[kind][]int{kindManifest: {505, 2 * blockBytes}, kindWAL: {493, blockBytes, 100, 100, 100, blockBytes}} {
		file := pebbleFile(t, k, sizes...)
		for at := 512; at < len(file)-512; at += 512 {
			torn := bytes.Clone(file)
			clear(torn[at : at+512])
			s, err := scanRecords(bytes.NewReader(torn), fileID{k, 7}, nil)
			require.NoError(t, err)
			require.False(t, s.corrupt, "sector at %d", at)
			require.True(t, 512 <= s.bytes && s.bytes <= int64(at))
		}
	}
}

func TestSyncedFormat(t *testing.T) {
	s := synced{manifest: extent{1, 2}, wals: [syncedWALs]extent{{3, 4}}}
	b := s.encode()
	require.Len(t, b, 501)
	require.Equal(t, "01"+"0000000000000001"+"0000000000000002"+"0000000000000003"+"0000000000000004", hex.EncodeToString(b[:33]))
	require.Equal(t, s, decodeSynced(b))
	for i := range b {
		b[i] ^= 1
		require.Zero(t, decodeSynced(b))
		b[i] ^= 1
	}
}

func FuzzFiles(f *testing.F) {
	f.Add(pebbleFile(f, kindManifest, 10, 20))
	f.Add(pebbleFile(f, kindWAL, 10, 20))
	f.Add((&synced{manifest: extent{1, 2}}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		var n numbers
		n.apply(b)
		for _, k := range []kind{kindManifest, kindWAL} {
			s, err := scanRecords(bytes.NewReader(b), fileID{k, 7}, n.apply)
			require.NoError(t, err)
			require.LessOrEqual(t, s.bytes, int64(len(b)))
		}
		if s := decodeSynced(b); s != (synced{}) {
			require.Equal(t, b, s.encode())
		}
	})
}
