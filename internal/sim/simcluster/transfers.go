package simcluster

import (
	"testing"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/raftmeta"
)

// SnapshotBytes returns the size of the Raft snapshots that a node has received, of data shards and of
// the metadata.
func SnapshotBytes(t testing.TB, n seam.Node) (data, metadata int64) {
	t.Helper()
	view, err := n.(engine.Members).View()
	if err != nil {
		t.Fatal(err)
	}
	for _, tr := range view.Transfers {
		if tr.Incoming && tr.Shard == raftmeta.MetadataShard {
			metadata += tr.Bytes
		} else if tr.Incoming {
			data += tr.Bytes
		}
	}
	return data, metadata
}
