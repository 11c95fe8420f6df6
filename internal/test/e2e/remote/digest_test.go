package remote

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/testenv"
)

// digest hashes all keys but the settings that a restore changes. No goroutine is running meanwhile.
func digest(t *testing.T, s *store.Store) [32]byte {
	t.Helper()
	synctest.Wait()
	sum, err := s.Digest(engine.LeaderEpochSetting, "confirmed-time", "erasure", "unfinished", "census") // only snapshots have the last four
	require.NoError(t, err)
	return sum
}

// digestOf is digest for a directory that no Log has opened.
func digestOf(t *testing.T, m *machine) [32]byte {
	t.Helper()
	view, err := db.Unseal(m.disk.FS(), dataDir, testenv.Keys())
	require.NoError(t, err)
	s, err := store.Open(db.Options{Dir: dataDir, FS: view})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	return digest(t, s)
}
