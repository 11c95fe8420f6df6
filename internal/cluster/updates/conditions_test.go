package updates_test

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/cluster/clustertest"
	"github.com/leatlog/leat/internal/cluster/core"
	"github.com/leatlog/leat/internal/cluster/rpc"
	"github.com/leatlog/leat/internal/cluster/updates"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/raftmeta"
	"github.com/leatlog/leat/replication"
)

// Updates are unavailable until the last node without transaction support is upgraded.
func TestUpdateRequiresSupportOnAllNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.OpenOldNode(t)
		register := func(life byte, newest raftmeta.MetadataVersion) {
			t.Helper()
			r := &raftmeta.RegisterBroker{Node: 2, ClusterID: c.Parts.Joiner.ClusterID(), Incarnation: raftmeta.Incarnation{life}, Directory: raftmeta.Directory{2},
				RaftAddr: "other:1", ClientAddr: "other:2", MinVersion: raftmeta.MetadataVersionMin, MaxVersion: newest}
			res, _, err := c.Core.ChangeMetadata(t.Context(), func(*raftmeta.Image) (raftmeta.Command, error) { return r, nil })
			require.NoError(t, err)
			require.NoError(t, res.Err())
		}
		register(1, raftmeta.MetadataV2)
		err := c.CheckCommit(t.Context())
		require.ErrorIs(t, err, engine.ErrNoTransactions)
		require.ErrorContains(t, err, "upgrade")
		register(1, raftmeta.MetadataV3)
		require.NoError(t, c.CheckCommit(t.Context()))
	})
}

func TestConditionsWaitForOlderNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		n := clustertest.OpenOldNode(t)
		register := func(version raftmeta.MetadataVersion) error {
			_, _, err := n.Core.ChangeMetadata(t.Context(), func(img *raftmeta.Image) (raftmeta.Command, error) {
				return &raftmeta.RegisterBroker{ClusterID: img.ClusterID(), Node: 2, RaftAddr: "node2:7001", ClientAddr: "node2:9092",
					Incarnation: raftmeta.Incarnation{1}, Software: "old", MinVersion: raftmeta.MetadataVersionMin, MaxVersion: version}, nil
			})
			return err
		}
		p := clustertest.CreateTopic(t, n, engine.NewTopic{Name: "t", Number: 1}).Partition(0)
		read := store.RangeCondition{Newest: 3, Keys: []store.KeyRange{{From: []byte("a")}}}
		scanned := engine.Seen{Ranges: []engine.RangeSeen{{In: p.Handle(), RangeCondition: read}}}
		plain := []*engine.Append{{Append: store.Append{Update: new(store.UpdateConditions)}}}
		expecting := append(plain, &engine.Append{Append: store.Append{Update: &store.UpdateConditions{Last: new(store.LastRecord)}}})

		require.NoError(t, register(raftmeta.MetadataV6))
		locked, unlocked := n.Parts.Committer.ConditionsOf(nil, scanned)
		require.Equal(t, &store.UpdateConditions{Ranges: true, Newest: 3}, locked[p])
		require.Empty(t, unlocked)
		rows, err := n.Rows(t.Context(), false)
		require.NoError(t, err)
		_, err = rows.LastRecord(p.Handle(), -1)
		for _, err := range []error{err, n.Parts.Committer.EnableConditions(t.Context(), expecting)} {
			require.ErrorIs(t, err, errors.ErrUnsupported)
			require.ErrorContains(t, err, "node 2 runs old")
		}
		rejected, starting := &replication.RemoteError{Message: "unknown call"}, &replication.RemoteError{Code: rpc.CodeRetry}
		require.ErrorIs(t, p.CallError(n.Parts.Tables.MarkUnsupported(2, rejected)), errors.ErrUnsupported)
		require.NotErrorIs(t, n.Parts.Tables.MarkUnsupported(2, starting), errors.ErrUnsupported)
		require.NotErrorIs(t, n.Parts.Tables.MarkUnsupported(n.Core.Self, rejected), errors.ErrUnsupported)

		require.NoError(t, register(core.ConditionsVersion))
		require.NotErrorIs(t, n.Parts.Tables.MarkUnsupported(2, rejected), errors.ErrUnsupported)
		locked, unlocked = n.Parts.Committer.ConditionsOf(nil, scanned)
		require.Empty(t, locked)
		require.Equal(t, &read, unlocked[p].Ranges)
		large := store.RangeCondition{Newest: 3, Keys: []store.KeyRange{{From: make([]byte, updates.ValidationBytesMax+1)}}}
		locked, unlocked = n.Parts.Committer.ConditionsOf(nil, engine.Seen{Ranges: []engine.RangeSeen{{In: p.Handle(), RangeCondition: large}}})
		require.Equal(t, &store.UpdateConditions{Ranges: true, Newest: 3}, locked[p], "ranges that are too large to send")
		require.Empty(t, unlocked)
		require.NoError(t, n.Parts.Committer.EnableConditions(t.Context(), plain))
		require.NoError(t, register(raftmeta.MetadataV6), "a rollback before the first expected offset")
		require.NoError(t, register(core.ConditionsVersion))
		require.NoError(t, n.Parts.Committer.EnableConditions(t.Context(), expecting))
		require.ErrorIs(t, register(raftmeta.MetadataV6), raftmeta.UnsupportedVersion)
	})
}
