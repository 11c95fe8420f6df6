package db

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store/keys"
)

func TestBulkSharesSeparateCopies(t *testing.T) {
	var db DB
	b := &db.bulkShares
	for id := range base.PartitionID(bulkSharesMax + 1) {
		db.SeparateCopies(keys.Share(id, "g"))
		db.SeparateCopies(keys.Share(id, "g"))
	}
	from, to := queue.CopyKeys()
	key := func(id base.PartitionID, k []byte) []byte { return slices.Concat(keys.Share(id, "g"), k) }
	end := []byte{keys.KindShare + 1}
	require.Equal(t, key(1, from), b.spanEnd(key(0, queue.HeadKey()), end), "the oldest is forgotten")
	require.Equal(t, key(1, to), b.spanEnd(key(1, from), end))
	require.Equal(t, end, b.spanEnd(key(bulkSharesMax, to), end))
	require.Equal(t, []byte{keys.KindShare}, b.spanEnd([]byte{keys.KindRows}, []byte{keys.KindShare}))
}
