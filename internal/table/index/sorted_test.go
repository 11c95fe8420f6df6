package index

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func TestSortedSetMatchesAMap(t *testing.T) {
	rng := rand.New(rand.NewPCG(testenv.Seed(), 0))
	s, want := sortedSet{keyOf: func(item string) string { return item[:4] }}, make(map[string]string)
	key := func() string { return fmt.Sprintf("%04d", rng.IntN(10*blockMax)) }
	for step := range 60_000 {
		k := key()
		growing := step/10_000%2 == 0 // so that blocks both split and disappear
		if growing && rng.IntN(4) > 0 {
			item := fmt.Sprint(k, "-", step)
			require.Equal(t, want[k], s.put(item))
			want[k] = item
		} else {
			require.Equal(t, want[k], s.remove(k))
			delete(want, k)
		}
		if step%97 != 0 {
			continue
		}
		sp := span{from: key(), to: key(), reverse: rng.IntN(2) == 0}
		items := slices.DeleteFunc(slices.SortedFunc(maps.Values(want), sp.compare), func(item string) bool { return !sp.has(item[:4]) })
		require.True(t, slices.Equal(items, slices.Collect(s.within(sp))), "%+v", sp)
		require.Equal(t, len(want), s.len)
	}
}

func FuzzPackedRow(f *testing.F) {
	f.Add([]byte("key"), []byte("a"), []byte("a\x00\x01"))
	f.Add([]byte{}, []byte{}, []byte("\x00\x00"))
	f.Add(make([]byte, 200), make([]byte, 200), []byte("\xff"))
	f.Fuzz(func(t *testing.T, key, a, b []byte) {
		var p packer
		p.begin(key)
		p.addValue(0, a)
		p.addValue(0, b)
		p.addInvalid(0)
		row := p.finish()
		entries := slices.Collect(entriesOf(row))
		require.Equal(t, string(key), keyOfPacked(row))
		for _, entry := range entries {
			require.Equal(t, string(key), keyOfEntry(entry))
		}
		require.Equal(t, slices.Compare(a, b), span{}.compare(entries[0], entries[1]))

		var x Index
		require.True(t, x.Equal(a, nil).has(entries[0]))
		require.Equal(t, slices.Equal(a, b), x.Equal(a, nil).has(entries[1]))
		require.True(t, x.invalid().has(entries[2]))
		require.False(t, x.Prefix(nil, nil).has(entries[2]))
	})
}
