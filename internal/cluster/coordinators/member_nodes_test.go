package coordinators

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster/core/coretest"
	"github.com/leatlog/leat/internal/coordinator"
)

func TestMemberNode(t *testing.T) {
	c := coretest.New(t, 3, 1, 3)
	c.Fence(3)
	g, live, fenced := NewGroups(c.Core), c.Image().Broker(2).Epoch, c.Image().Broker(3).Epoch
	for id, want := range map[string]bool{
		fmt.Sprintf("leat.2.%d.x", live):     false,
		fmt.Sprintf("leat.2.%d.x", live-1):   true,
		fmt.Sprintf("leat.3.%d.x", fenced):   true,
		fmt.Sprintf("leat.3.%d.x", fenced+1): false, // this node's metadata is behind
		"leat.3.0.x":                         false,
		"leat.9.1.x":                         false,
		"leat.3.1":                           false,
		"3.1.x":                              false,
	} {
		require.Equal(t, want, g.MemberNode(id).Gone, id)
	}
}

func FuzzParseMemberID(f *testing.F) {
	f.Add(uint64(1), uint64(2), "leat.1..")
	f.Fuzz(func(t *testing.T, node, epoch uint64, rest string) {
		coordinator.NodeOfMember(rest)
		n, e := coordinator.NodeOfMember(fmt.Sprintf("leat.%d.%d.%s", node, epoch, rest))
		require.Equal(t, []uint64{node, epoch}, []uint64{uint64(n), uint64(e)})
	})
}
