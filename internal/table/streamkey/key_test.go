package streamkey

import (
	"bytes"
	"encoding/hex"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/keyshape"
)

func TestKeysHaveTheHashOfTheirStream(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	const anySize = -1
	for shape, size := range map[string]int{"string": anySize, "": anySize, "int64": 8, "uint8": 1, "(Tenant int16, ID [16]byte)": 18} {
		f := NewFormat(shape)
		parsed, ok := keyshape.Parse(f.Shape)
		require.True(t, ok && IsShape(f.Shape))
		ofTools, _ := FormatOf(f.Shape)
		for i := range 2000 {
			n := size
			if size == anySize {
				n = i % 40
			}
			key := make([]byte, n)
			for i := range key {
				key[i] = []byte{0, 1, 0xff, byte(r.Uint32())}[r.IntN(4)]
			}
			s, version, partitions := f.Stream(key), 1+r.Int64N(1<<(1+i%50)), 1+r.Int32N(1<<(1+i%30))
			row := s.Key(version)
			home := recordbatch.KeyPartition(key, partitions)
			require.Equal(t, home, recordbatch.KeyPartition(row, partitions))
			require.Equal(t, home, recordbatch.KeyPartition(s.MarkerKey(), partitions))
			require.True(t, IsMarker(s.MarkerKey()) && !IsMarker(row))
			require.NoError(t, parsed.Check(row))
			require.Equal(t, row, ofTools.Stream(key).Key(version))
			require.True(t, BelongsTo(row, key) && !BelongsTo(row, append(key, 0)))

			from, to := s.Bounds(version)
			next, _ := s.Bounds(version + 1)
			require.True(t, bytes.Compare(from, row) < 0 && bytes.Compare(row, next) < 0 && bytes.Compare(next, to) < 0)
			gotKey, gotVersion, err := f.Split(row)
			require.NoError(t, err)
			require.True(t, bytes.Equal(key, gotKey) && gotVersion == version)
		}
	}
}

// Both codecs give a table the same shape, so they must find the same streams.
func TestTupleOfOneStringEqualsTheString(t *testing.T) {
	text := NewFormat(keyshape.String).Stream([]byte("a\x00b"))
	tuple := NewFormat("(Name string)").Stream([]byte("a\x00\xffb\x00\x01"))
	require.Equal(t, text.Key(1), tuple.Key(1))
	require.Equal(t, text.MarkerKey(), tuple.MarkerKey())
}

func TestStoredKeysNeverChange(t *testing.T) {
	s := NewFormat(keyshape.String).Stream([]byte("ann"))
	require.Equal(t, "616e6e00018000000000000002000000428ee1d4", hex.EncodeToString(s.Key(2)))
	require.Equal(t, "deleted:49915e0d7d4b402e3017d010bc1c0e83cac6c797d6c16e66340fe3268693a6a1", string(s.MarkerKey()[:72]))
	require.Equal(t, "000180000000000000000000685d7f7000", hex.EncodeToString(s.MarkerKey()[72:]))
}

func FuzzSplit(f *testing.F) {
	format := NewFormat(keyshape.String)
	f.Add(format.Stream([]byte("a\x00")).Key(3))
	f.Add(format.Stream(nil).MarkerKey())
	f.Fuzz(func(t *testing.T, row []byte) {
		key, version, err := format.Split(row)
		if err == nil {
			route := len(row) - recordbatch.RouteBytes
			require.Equal(t, row[:route], format.Stream(key).Key(version)[:route])
		}
	})
}
