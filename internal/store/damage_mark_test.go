package store

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestMarkCorrupt(t *testing.T) {
	t.Parallel()
	fs := NewMemFS()
	s := openMem(t, fs)
	newReplica(t, s, 16).create(7)
	for _, cause := range []error{ErrCorrupt, nil, ErrCorrupt} {
		require.NoError(t, s.MarkCorrupt(16, 1, cause))
		require.NoError(t, s.Close())
		s = openMem(t, fs)
		require.NotZero(t, newReplica(t, s, 16).applied())
		require.Equal(t, cause != nil, s.KnownCorrupt(16))
	}
	require.NoError(t, s.RemoveReplica(16, 1))
	require.NoError(t, s.MarkCorrupt(16, 1, ErrCorrupt))
	require.NoError(t, s.RemoveShard(16), "a late mark has revived the replica")
	require.False(t, s.KnownCorrupt(16))
}
