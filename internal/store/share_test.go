package store

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

// Range deletions would make creating or deleting many share partitions quadratic.
func TestClearingEmptyShareDeletesNoRange(t *testing.T) {
	for _, replicated := range []bool{false, true} {
		s := openMem(t, db.NewMemFS())
		var r *replica
		if replicated {
			r = newReplica(t, s, 16)
			r.create(7)
		}
		p, err := s.Partition(7)
		require.NoError(t, err)
		x := p.Share("g")
		for _, key := range []string{"a", "b"} {
			w := nextStep(t, x, shareOp(key, []byte{1}))
			if w.Clear = true; replicated {
				require.NoError(t, r.parts(7, EncodeStep("g", w)...))
			} else {
				require.NoError(t, x.Write(w, nil))
			}
			if key == "a" {
				require.NoError(t, kv.PebbleDB(s.KV()).ScanInternal(t.Context(), 0, []byte{keys.KindShare}, []byte{keys.KindShare + 1},
					func(*pebble.InternalKey, pebble.LazyValue, pebble.IteratorLevel) error { return nil },
					func(_, _ []byte, _ pebble.SeqNum) error { return errors.New("range deletion") }, nil, nil, nil))
			}
		}
		cleared, err := x.Get([]byte("a"))
		require.NoError(t, err)
		require.Nil(t, cleared)
	}
}
