package compattest

import (
	"maps"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/leatlog/leat/internal/cluster/recovery"
	"github.com/leatlog/leat/internal/sim/faultnet"
)

// TestRecoverReleaseClustersFromQuorumLoss recovers each release's cluster from a single surviving
// node and checks that no data is lost.
func TestRecoverReleaseClustersFromQuorumLoss(t *testing.T) {
	archives, err := filepath.Glob("testdata/*/cluster.tar.zst")
	if err != nil || len(archives) == 0 {
		t.Fatalf("no archives in testdata: %v", err)
	}
	for _, archive := range archives {
		t.Run(filepath.Base(filepath.Dir(archive)), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				a, want := readContents(t, strings.TrimSuffix(archive, ".tar.zst")+".jsonl.zst")
				dir := unpack(t, archive)
				ids := slices.Sorted(maps.Keys(a.Nodes))
				left, lost := ids[0], ids[1:]
				r, err := recovery.Recover(t.Context(), recovery.Config{
					Dir: filepath.Join(dir, strconv.FormatUint(left, 10)), Lost: lost, Execute: true,
					Network: faultnet.New(1).Node(host).Process(), // no other node is reachable
				})
				if err != nil || len(r.LostPartitions) > 0 {
					t.Fatalf("%+v, %v", r, err)
				}
				a.Nodes = map[uint64]string{left: a.Nodes[left]}
				logs := openAll(t, dir, a)
				for i := range want { // the replication factor is 1 until other nodes join
					want[i] = strings.Replace(want[i], `"replication_factor":3`, `"replication_factor":1`, 1)
				}
				compare(t, want, contentsOf(t, logs[0]))
				writeMore(t, logs[0])
			})
		})
	}
}
