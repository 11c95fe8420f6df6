package lifecycle

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestProgramsDatedLogIsNotTakenForAWAL(t *testing.T) {
	for name, line := range map[string]string{"20261231.log": "a line of the program's own\n", "20261230.log": "", "2026.log": "x", "20261231-143000.log": "x"} {
		cfg := leat.Config{Dir: t.TempDir()}
		l, path := fixture.Open(t, cfg), filepath.Join(cfg.Dir, name)
		require.NoError(t, os.WriteFile(path, []byte(line), 0o600))
		require.NoError(t, fixture.OnlyError(l.Erase(t.Context(), nil))) // empties the write-ahead log
		require.NoError(t, l.Close())
		require.ErrorContains(t, fixture.OnlyError(leat.Open(t.Context(), cfg)), name+" is not a write-ahead log")
		kept, err := os.ReadFile(path)
		require.NoError(t, err)
		require.Equal(t, line, string(kept))
	}
}

func TestProgramsMonthlyLogIsNotTakenForAnOldStoresWAL(t *testing.T) {
	cfg := leat.Config{Dir: t.TempDir()}
	require.NoError(t, fixture.Open(t, cfg).Close())
	require.NoError(t, os.WriteFile(filepath.Join(cfg.Dir, "temporary.150000.dbtmp"), nil, 0o600)) // raises Pebble's file numbers
	require.NoError(t, fixture.Open(t, cfg).Close())
	require.NoError(t, os.WriteFile(filepath.Join(cfg.Dir, "202612.log"), []byte("a line of the program's own\n"), 0o600))
	require.ErrorContains(t, fixture.OnlyError(leat.Open(t.Context(), cfg)), "202612.log is not a write-ahead log")
}

func TestProgramsMarkerIsNotTakenForCorruption(t *testing.T) {
	cfg := leat.Config{Dir: t.TempDir()}
	require.NoError(t, fixture.Open(t, cfg).Close())
	require.NoError(t, os.WriteFile(filepath.Join(cfg.Dir, "marker.txt"), nil, 0o600))
	err := fixture.OnlyError(leat.Open(t.Context(), cfg))
	require.NotErrorIs(t, err, leat.ErrCorrupt)
	require.ErrorContains(t, err, "marker.txt")
}
