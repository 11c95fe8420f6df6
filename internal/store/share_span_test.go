package store

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store/db"
)

// Similar records compress only together, as they did in their batch.
func TestCopiesAreCompressed(t *testing.T) {
	s := openMem(t, db.NewMemFS())
	p, err := s.Partition(1)
	require.NoError(t, err)
	const copies, size = 2000, 500
	var value []byte // text, because the codec's portable version gives up on random bytes
	for r := rand.New(rand.NewPCG(1, 1)); len(value) < size; {
		value = fmt.Appendf(value, `"field":%d,`, r.Uint32())
	}
	from, _ := queue.CopyKeys()
	var ops []queue.Op
	for i := range uint64(copies) {
		ops = append(ops, queue.Op{Key: binary.BigEndian.AppendUint64(slices.Clip(from), i), Value: value})
	}
	x := p.Share("g")
	require.NoError(t, x.Write(nextStep(t, x, ops...), nil))
	require.NoError(t, s.KV().Flush())
	m := s.KV().Metrics()
	require.Less(t, m.Total().TablesSize+int64(m.BlobFiles.LiveSize), int64(copies*size/4))
}
