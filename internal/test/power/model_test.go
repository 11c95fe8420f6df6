//go:build linux

package power

import (
	"fmt"
	"math/rand/v2"
	"os"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestDiskMatchesRealFileSystem applies the same random operations to a Disk and to a real file system, and compares
// them after each round. They must also match after a power loss that discards all changes since a
// full sync, and after one that discards nothing.
func TestDiskMatchesRealFileSystem(t *testing.T) {
	for seed := range uint64(5) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			d, dir := newDisk(t, seed)
			other := t.TempDir()
			rng := rand.New(rand.NewPCG(seed, 1))
			for round := range 8 {
				mutate(t, rng, 40, dir, other)
				want := tree(t, other)
				require.Equal(t, want, tree(t, dir))
				percent := 100
				if round%2 == 0 {
					percent = 0
					syncPath(t, dir)
					for name := range want {
						syncPath(t, dir+name)
					}
					mutate(t, rng, 40, dir)
				}
				require.NoError(t, d.Lose(t.Context(), noProgram{}, percent))
				require.Equal(t, want, tree(t, dir), "after a power loss")
			}
		})
	}
}

// mutate applies n random operations to every root. Each must have the same outcome on all roots.
func mutate(t *testing.T, rng *rand.Rand, n int, roots ...string) {
	t.Helper()
	path := func() string { return []string{"/a", "/b", "/c", "/d/a", "/d/b", "/e/a", "/d", "/e"}[rng.IntN(8)] }
	for range n {
		from, to, kind, at, size := path(), path(), rng.IntN(10), rng.Int64N(3*blockBytes), rng.IntN(2*blockBytes)
		var failed []bool
		for _, root := range roots {
			var err error
			switch kind {
			case 0:
				err = os.Mkdir(root+from, 0o700)
			case 1:
				err = os.Remove(root + from)
			case 2, 3:
				err = os.Rename(root+from, root+to)
			case 4:
				err = os.Link(root+from, root+to)
			case 5:
				err = os.Truncate(root+from, at)
			default:
				err = writeAt(root+from, at, make([]byte, size), byte(kind))
			}
			failed = append(failed, err != nil)
		}
		require.Equal(t, failed[0], failed[len(failed)-1], "%d %s %s", kind, from, to)
	}
}

func writeAt(path string, at int64, data []byte, b byte) error {
	for i := range data {
		data[i] = b
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return err
	}
	if _, err := f.WriteAt(data, at); err != nil {
		return err
	}
	return f.Close()
}
