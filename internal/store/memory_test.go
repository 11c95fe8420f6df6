package store

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
)

// kept appends a batch with one large record, backed by m.
func kept(t *testing.T, p *Partition, m *storetype.Memory) {
	t.Helper()
	a := sealed(t, -1, -1, -1, 1, string(make([]byte, 600)))
	a.Memory = m
	appendTo(t, p, a)
}

// Memory is freed once its creator and the tail cache have released it, unless a reader received
// it.
func TestMemoryFreedAfterTailEviction(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		read bool
	}{{"unread", false}, {"read", true}} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s, err := Open(db.Options{Dir: "d", FS: db.NewMemFS(), TailCacheBytes: 1000})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, s.Close()) })
			p, err := s.Partition(1)
			require.NoError(t, err)
			freed := 0
			m := storetype.NewMemory(func() { freed++ })
			kept(t, p, m)
			require.Zero(t, freed)
			m.Release()
			require.Zero(t, freed, "the tail has it")
			var f storetype.Fetch
			if tt.read {
				require.NoError(t, p.Read(&f, 0, 1<<20))
				require.Len(t, f.Batches, 1)
			}
			kept(t, p, nil)
			if tt.read {
				require.Zero(t, freed, "the reader has it")
				return
			}
			require.Equal(t, 1, freed)
		})
	}
}

// The store holds no reference for a rejected or duplicate batch.
func TestMemoryNotHeldForUnstoredBatch(t *testing.T) {
	t.Parallel()
	s := openMem(t, db.NewMemFS())
	p, err := s.Partition(1)
	require.NoError(t, err)
	for _, tt := range []struct {
		what  string
		seq   int32
		freed bool
	}{{"stored", 0, false}, {"a retry", 0, true}, {"out of order", 7, true}} {
		freed := false
		m := storetype.NewMemory(func() { freed = true })
		a := sealed(t, 5, 0, tt.seq, 1, "v")
		a.Partition, a.Memory = p, m
		require.NoError(t, s.Append([]*storetype.Append{a}, storetype.AppendHooks{}))
		m.Release()
		require.Equal(t, tt.freed, freed, "%s: %v", tt.what, a.Err)
	}
}

// A nil Memory stands for a buffer that is not reused.
func TestNilMemory(t *testing.T) {
	t.Parallel()
	var m *storetype.Memory
	m.Hold()
	m.Share()
	m.Release()
}
