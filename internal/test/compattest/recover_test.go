package compattest

import (
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/leatlog/leat/internal/cluster"
	"github.com/leatlog/leat/internal/faultnet"
)

// TestDirectoriesOfReleasesGoOnAlone has one node of each release's cluster go on without the others, with all
// that they had.
func TestDirectoriesOfReleasesGoOnAlone(t *testing.T) {
	archives, err := filepath.Glob("testdata/*/cluster.tar.zst")
	if err != nil || len(archives) == 0 {
		t.Fatalf("there are no directories: %v", err)
	}
	for _, archive := range archives {
		t.Run(filepath.Base(filepath.Dir(archive)), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, want := readContents(t, strings.TrimSuffix(archive, ".tar.zst")+".jsonl.zst")
				dir := unpack(t, archive)
				ids := slices.Sorted(maps.Keys(a.Nodes))
				left, lost := ids[0], ids[1:]
				r, err := cluster.Recover(t.Context(), cluster.RecoverConfig{
					Dir: filepath.Join(dir, strconv.FormatUint(left, 10)), Lost: lost, Execute: true,
					Network: faultnet.New(1).Node(host).Process(), // where nobody answers
				})
				if err != nil || len(r.Gone) > 0 {
					t.Fatalf("%+v, %v", r, err)
				}
				a.Nodes = map[uint64]string{left: a.Nodes[left]}
				logs := openAll(t, dir, a)
				for i := range want { // until others join
					want[i] = strings.Replace(want[i], `"replication_factor":3`, `"replication_factor":1`, 1)
				}
				compare(t, want, contentsOf(t, logs[0]))
				writeMore(t, logs[0])
			})
		})
	}
}
