package cluster

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/raftmeta"
)

// A node of an earlier version does not know that a node with standalone topics bootstraps the
// cluster. An error keeps it waiting.
func TestFoundingBlocksOlderNodes(t *testing.T) {
	t.Parallel()
	b := &bootstrapper{c: &Node{self: 1, machine: raftmeta.NewMachine()}, founding: &founding{command: &raftmeta.Found{MetadataVersion: raftmeta.MetadataV3}}}
	_, err := b.serveHello(t.Context(), helloRequest{Node: 2})
	require.ErrorContains(t, err, "the version of node 2 does not support: upgrade that node")
	r, err := b.serveHello(t.Context(), helloRequest{Node: 2, MaxVersion: raftmeta.MetadataVersionMax})
	require.NoError(t, err)
	require.True(t, r.Holds)
}

// Earlier builds ignore ACLs in extension segments, so they must not join a cluster that begins with one.
func TestFoundingVersionCoversStoredACLs(t *testing.T) {
	t.Parallel()
	b := &bootstrapper{c: &Node{self: 1, machine: raftmeta.NewMachine()}, proposal: "id"}
	for name, want := range map[string]raftmeta.MetadataVersion{"plain": raftmeta.MetadataV3, "x1": raftmeta.MetadataV4} {
		acls := &raftmeta.Configured{Resource: raftmeta.Resource{Kind: raftmeta.ResourceRules, Name: name}, Configs: map[string]string{"rule": ""}}
		f, err := b.newFounding(&engine.StandaloneState{NextPartition: 1, Configured: []*raftmeta.Configured{acls}})
		require.NoError(t, err)
		require.Equal(t, want, f.command.MetadataVersion)
	}
}
