package join

import (
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/raftmeta"
)

func TestNodeOfAnOldReleaseIsRefused(t *testing.T) {
	t.Parallel()
	const remedy = "node 2 runs a release before 0.7.0, which cannot run beside this one; upgrade it to 0.7.0 first"
	j := New(core.New(nil, local.Machine{Clock: base.SystemClock{}}, core.Config{NodeID: 1}))
	var log strings.Builder
	j.core.Logger = slog.New(slog.NewTextHandler(&log, nil))
	for range 2 {
		j.logOldNode(2)
		j.logOldNode(3)
	}
	require.Equal(t, 1, strings.Count(log.String(), remedy))
	require.Equal(t, 1, strings.Count(log.String(), "node 3 runs"))

	down, current := helloResult{err: io.EOF}, helloResult{reply: helloReply{Node: 3, MaxVersion: raftmeta.MetadataV11}}
	require.NoError(t, checkReleases([]helloResult{down, current}))
	require.ErrorContains(t, checkReleases([]helloResult{down, current, {reply: helloReply{Node: 2, MaxVersion: raftmeta.MetadataV10}}}), remedy)

	current.reply.RefusesOld = true
	require.NoError(t, checkReleases([]helloResult{{reply: helloReply{Node: 2}}, current}), "a forgotten node must not block a restart")
}

// Earlier builds may not read what the standalone Log has stored.
func TestFoundingUsesLatestVersion(t *testing.T) {
	t.Parallel()
	j := New(core.New(nil, local.Machine{Clock: base.SystemClock{}}, core.Config{NodeID: 1}))
	f, err := j.newFounding(&engine.StandaloneState{NextPartition: 1})
	require.NoError(t, err)
	require.Equal(t, raftmeta.MetadataVersionMax, f.command.MetadataVersion)
}
