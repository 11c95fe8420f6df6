package store

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/vlog"
	"github.com/leatlog/leat/internal/test/golden"
)

func TestGoldenKeys(t *testing.T) {
	golden.Hex(t, "key-raft-state", keys.RaftMeta(16, 3, keys.RaftState))
	golden.Hex(t, "key-raft-entry", keys.RaftEntry(16, 3, 258))
	golden.Hex(t, "key-shard", keys.Shard(keys.KindShard, 16))
	golden.Hex(t, "key-member", keys.Member(16, 258))
	golden.Hex(t, "key-shard-setting", keys.ShardSetting(16, "a"))
	golden.Hex(t, "key-deferred", keys.Deferred(16, 258, 3, keys.DeferredAll))
	golden.Hex(t, "key-data", keys.Entry(keys.KindData, 258, 772))
	golden.Hex(t, "key-index", keys.Entry(keys.KindIndex, math.MaxUint64, math.MaxInt64))
	golden.Hex(t, "key-state", keys.Partition(keys.KindState, 1))
	golden.Hex(t, "key-producers", keys.Partition(keys.KindProducers, 1))
	golden.Hex(t, "key-setting", keys.Meta("topic/a"))
	golden.Hex(t, "key-value", keys.Value(3, 258, 772))
	golden.Hex(t, "key-aborted", keys.Entry(keys.KindAborted, 258, 772))
	golden.Hex(t, "key-row", keys.AppendRow(nil, 258, []byte("key")))
	golden.Hex(t, "key-row-open", keys.AppendOpenRow(nil, 258, 4000, []byte("key")))
}

func TestGoldenValueRef(t *testing.T) {
	ref := vlog.Ref{File: 3, Offset: 258, Size: 70_000, Head: 0x01020304}
	b := make([]byte, vlog.RefLen)
	ref.Put(b)
	golden.Hex(t, "value-ref", b)
	got, ok := vlog.DecodeRef(b)
	require.True(t, ok)
	require.Equal(t, ref, got)
}
