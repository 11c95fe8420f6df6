package privacy

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/directory/convert"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestConvert(t *testing.T) {
	plain, n := filled(t, nil)
	require.NoError(t, os.Chmod(plain, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(plain, "app.yaml"), nil, 0o600))
	root, before := t.TempDir(), hashes(t, plain)
	first, second, back := filepath.Join(root, "first"), filepath.Join(root, "second"), filepath.Join(t.TempDir(), "back")

	var done, total int64
	skipped, err := leat.Convert(t.Context(), leat.ConvertConfig{From: plain, To: first, Encryption: keys(1), Progress: func(d, t int64) { done, total = d, t }})
	require.NoError(t, err)
	require.Equal(t, []string{"app.yaml"}, skipped)
	require.Equal(t, total, done)
	require.Greater(t, done, int64(n*len(value(0))))
	require.Equal(t, before, hashes(t, plain))
	require.Equal(t, mode(t, plain), mode(t, first))

	requireKeyError(t, root, "needs the key", func() error {
		return fixture.OnlyError(leat.Convert(t.Context(), leat.ConvertConfig{From: first, To: second, Encryption: keys(2)}))
	})
	require.NoError(t, fixture.OnlyError(leat.Convert(t.Context(), leat.ConvertConfig{From: first, To: second, Encryption: keys(2, 1)})))
	require.NoError(t, fixture.OnlyError(leat.Convert(t.Context(), leat.ConvertConfig{From: second, To: back, Encryption: keys(2), Decrypt: true})))
	require.Empty(t, readable(t, root))
	shown := make(map[string]bool)
	for _, path := range readable(t, plain) {
		shown[filepath.Ext(path)] = true
	}
	require.True(t, shown[".sst"] && shown[".blob"], "without encryption, the search finds the secret only in %v", shown)
	require.Equal(t, n, countIn(t, leat.Config{Dir: first, Encryption: keys(1)}))
	require.Equal(t, n, countIn(t, leat.Config{Dir: second, Encryption: keys(2)}))
	require.Equal(t, n, countIn(t, leat.Config{Dir: back}))
}

func mode(t *testing.T, path string) os.FileMode {
	info, err := os.Stat(path)
	require.NoError(t, err)
	return info.Mode()
}

func TestConvertRejects(t *testing.T) {
	plain, _ := filled(t, nil)
	running, root := t.TempDir(), t.TempDir()
	open(t, leat.Config{Dir: running})
	to := filepath.Join(root, "new")
	for text, cfg := range map[string]leat.ConvertConfig{
		"must have the keys": {From: plain, To: to},
		"must each name":     {From: plain, Encryption: keys(1)},
		"does not exist":     {From: to, To: to, Encryption: keys(1)},
		"directory exists":   {From: plain, To: root, Encryption: keys(1)},
		"overlaps":           {From: plain, To: filepath.Join(plain, "new"), Encryption: keys(1)},
		"contains no Log":    {From: t.TempDir(), To: to, Encryption: keys(1)},
		"is not encrypted":   {From: plain, To: to, Encryption: keys(1), Decrypt: true},
		"is in use":          {From: running, To: to, Encryption: keys(1)},
	} {
		require.ErrorContains(t, fixture.OnlyError(leat.Convert(t.Context(), cfg)), text)
	}
	ctx, cancel := context.WithCancel(t.Context())
	_, err := leat.Convert(ctx, leat.ConvertConfig{From: plain, To: to, Encryption: keys(1), Progress: func(int64, int64) { cancel() }})
	require.ErrorIs(t, err, context.Canceled)
	require.Empty(t, hashes(t, root))
}

func convertOn(t *testing.T, disk *faultdisk.Disk, from, to string) error {
	_, err := convert.Run(t.Context(), convert.Options{FS: disk.FS(), From: from, To: to, Keys: [][]byte{key(1)}, Progress: func(int64, int64) {}})
	return err
}

func TestPowerLossInConvert(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		cfg := onDisk(disk, nil)
		cfg.Dir = "/old"
		l := open(t, cfg)
		n := produceSecret(t, l, produceSecret(t, l, 0, 1, 100), 2, 1)
		disk.Crash(0) // the write-ahead log has records
		_ = l.Close()
		killed := disk.Save()
		for fsync, lost := 1, true; lost; fsync++ {
			disk.Restore(killed)
			lost = false
			disk.AtSync(fsync, func() { lost = true; disk.Crash(fsync % 3 * 50) })
			err := convertOn(t, disk, "/old", "/new")
			require.True(t, lost || err == nil, "%v", err)
			disk.AtSync(0, nil)
			disk.Crash(0)
			if _, err := disk.FS().Stat("/new"); err != nil {
				require.True(t, lost, "the finished copy is not durable")
				require.NoError(t, convertOn(t, disk, "/old", "/new"))
			}
			cfg = onDisk(disk, keys(1))
			cfg.Dir = "/new"
			require.Equal(t, n, countIn(t, cfg))
		}
	})
}

func TestClusterConvertsOneNodeAtATime(t *testing.T) {
	testenv.NeedsCluster(t)
	synctest.Test(t, func(t *testing.T) {
		nodeKeys := make(map[int]leat.KeySource)
		c := simcluster.New(t, 3, simcluster.Options{NodeConfigs: []func(int, *leat.Config){func(id int, cfg *leat.Config) {
			cfg.Encryption, cfg.AutoCreateTopics, seam.Of(cfg).RaftLogEntries, cfg.Logger = nodeKeys[id], true, 16, slog.New(slog.DiscardHandler)
		}}})
		c.Start(1, 2, 3)
		n := produceSecret(t, c.Node(1), 0, 5, 1)
		for id := 1; id <= 3; id++ {
			c.Stop(id)
			n = produceSecret(t, c.Node(id%3+1), n, 5, 1)
			fs := c.Disk(id).FS()
			require.NoError(t, convertOn(t, c.Disk(id), simcluster.Dir, "/new"))
			require.NoError(t, fs.RemoveAll(simcluster.Dir))
			require.NoError(t, fs.Rename("/new", simcluster.Dir))
			nodeKeys[id] = keys(1)
			c.Start(id)
			require.Equal(t, n, count(t, c.Node(id)))
			require.Zero(t, c.Node(id).Metrics().Cluster.SnapshotBytesReceived, "the node has kept its data")
		}
	})
}
