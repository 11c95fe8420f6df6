package privacy

import (
	"context"
	"encoding/hex"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestWrongKeyChangesNothing(t *testing.T) {
	encrypted, n := filled(t, keys(1))
	plain, _ := filled(t, nil)
	errService := errors.New("the key service is down")
	for text, cfg := range map[string]leat.Config{
		"the configured keys have the ids": {Dir: encrypted, Encryption: keys(2, 3)},
		"no key is configured":             {Dir: encrypted},
		"key 2 has 8 bytes":                {Dir: encrypted, Encryption: leat.Keys(key(1), []byte("password"))},
		"the list of keys is empty":        {Dir: encrypted, Encryption: leat.Keys()},
		"absent.keys":                      {Dir: encrypted, Encryption: leat.KeyFile(filepath.Join(plain, "absent.keys"))},
		errService.Error():                 {Dir: encrypted, Encryption: func(context.Context) ([][]byte, error) { return nil, errService }},
		"is not encrypted":                 {Dir: plain, Encryption: keys(1)},
	} {
		t.Run(text, func(t *testing.T) {
			bucket := t.TempDir()
			readOnly, backedUp := cfg, cfg
			readOnly.ReadOnly, backedUp.Remote = true, &leat.RemoteConfig{Bucket: leat.DirBucket(bucket), AllowUnencrypted: true}
			for _, cfg := range []leat.Config{cfg, readOnly, backedUp} {
				requireKeyError(t, cfg.Dir, text, func() error { return fixture.OnlyError(leat.Open(t.Context(), cfg)) })
			}
			requireKeyError(t, cfg.Dir, text, func() error {
				return fixture.OnlyError(leat.Salvage(t.Context(), cfg, leat.SalvageConfig{Execute: true}))
			})
			require.Empty(t, hashes(t, bucket))
		})
	}
	file := filepath.Join(t.TempDir(), "leat.keys")
	require.NoError(t, os.WriteFile(file, []byte("# since May\r\n"+hex.EncodeToString(key(1))+"\r\n"), 0o600))
	require.Equal(t, n, countIn(t, leat.Config{Dir: encrypted, Encryption: leat.KeyFile(file)}))
}

func TestWrongKeyDoesNotWaitForTheLock(t *testing.T) {
	cfg := leat.Config{Dir: t.TempDir(), Encryption: keys(1), WaitForLock: true}
	open(t, cfg)
	cfg.Encryption = keys(2)
	_, err := leat.Open(fixture.Context(t), cfg)
	require.ErrorIs(t, err, leat.ErrEncryptionKey)
}

// Earlier releases pass the directory to Pebble, or check its marker as Pebble does.
func TestPebbleRejectsTheMarker(t *testing.T) {
	dir, _ := filled(t, keys(1))
	before := hashes(t, dir)
	_, err := pebble.Open(dir, &pebble.Options{FS: vfs.Default})
	require.ErrorContains(t, err, "format major version 999")
	require.Equal(t, before, hashes(t, dir))
}

func TestEachKeyFileRepairsTheOther(t *testing.T) {
	dir, n := filled(t, keys(1))
	cfg := leat.Config{Dir: dir, Encryption: keys(1)}
	truncate := func(path string) error { return os.Truncate(path, 20) }
	for _, name := range []string{keysFile, markerFile} {
		for _, damage := range []func(string) error{os.Remove, truncate} {
			path := filepath.Join(dir, name)
			want := hashes(t, dir)[path]
			require.NoError(t, damage(path))
			requireKeyError(t, dir, "no key is configured", func() error { return fixture.OnlyError(leat.Open(t.Context(), leat.Config{Dir: dir})) })
			require.Equal(t, n, countIn(t, cfg))
			require.Equal(t, want, hashes(t, dir)[path])
		}
	}
	require.NoError(t, errors.Join(truncate(filepath.Join(dir, keysFile)), truncate(filepath.Join(dir, markerFile))))
	requireKeyError(t, dir, "is damaged", func() error { return fixture.OnlyError(leat.Open(t.Context(), cfg)) })

	require.NoError(t, errors.Join(os.Remove(filepath.Join(dir, keysFile)), os.Remove(filepath.Join(dir, markerFile))))
	for _, cfg := range []leat.Config{cfg, {Dir: dir}} {
		requireKeyError(t, dir, "has lost its file", func() error { return fixture.OnlyError(leat.Open(t.Context(), cfg)) })
	}
	requireKeyError(t, dir, "has lost its file", func() error {
		return fixture.OnlyError(leat.Convert(t.Context(), leat.ConvertConfig{From: dir, To: filepath.Join(t.TempDir(), "new"), Encryption: keys(1)}))
	})
}

func TestKeyFileOfAnotherDirectoryDestroysNothing(t *testing.T) {
	dir, n := filled(t, keys(1))
	other, _ := filled(t, keys(1))
	path, cfg := filepath.Join(dir, keysFile), leat.Config{Dir: dir, Encryption: keys(1)}
	require.NoError(t, os.Rename(filepath.Join(other, keysFile), path))
	requireKeyError(t, dir, "from different directories", func() error { return fixture.OnlyError(leat.Open(t.Context(), cfg)) })
	require.NoError(t, os.Remove(path))
	require.Equal(t, n, countIn(t, cfg))
}

func TestRotationRetiresTheOldKey(t *testing.T) {
	dir, n := filled(t, keys(1))
	values := hashes(t, filepath.Join(dir, "values"))
	require.Equal(t, n, countIn(t, leat.Config{Dir: dir, Encryption: keys(2, 1), ReadOnly: true}))
	require.Equal(t, n, countIn(t, leat.Config{Dir: dir, Encryption: keys(1)}), "a read-only Log does not rotate")
	require.Equal(t, n, countIn(t, leat.Config{Dir: dir, Encryption: keys(2, 1)}))
	require.Equal(t, values, hashes(t, filepath.Join(dir, "values")))
	requireKeyError(t, dir, "needs the key with id", func() error {
		return fixture.OnlyError(leat.Open(t.Context(), leat.Config{Dir: dir, Encryption: keys(1)}))
	})
	require.Equal(t, n, countIn(t, leat.Config{Dir: dir, Encryption: keys(2)}))
}

func onDisk(disk *faultdisk.Disk, keys leat.KeySource) leat.Config {
	cfg := leat.Config{Encryption: keys, MemTableBytes: 1 << 20}
	seam.Of(&cfg).FS = disk.FS()
	return cfg
}

// crashInOpen cuts the power at an fsync of Open, and reports whether Open has that many.
func crashInOpen(t *testing.T, disk *faultdisk.Disk, keys leat.KeySource, fsync, unsyncedPercent int) bool {
	var lost atomic.Bool
	disk.AtSync(fsync, func() {
		lost.Store(true)
		disk.Crash(unsyncedPercent)
	})
	if l, err := leat.Open(t.Context(), onDisk(disk, keys)); err == nil {
		_ = l.Close() // it fails if the power is lost by then
	}
	disk.AtSync(0, nil)
	return lost.Load()
}

func TestPowerLossInFirstOpenAndInRotation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for fsync, more := 1, true; more; fsync++ {
			more = false
			for _, percent := range testenv.Size([]int{50}, []int{0, 50, 100}) {
				disk := faultdisk.New(uint64(fsync))
				more = crashInOpen(t, disk, keys(1), fsync, percent) || more
				l := open(t, onDisk(disk, keys(1)))
				n := produceSecret(t, l, 0, 2, 1)
				disk.Crash(0)
				_ = l.Close() // of a dead process

				more = crashInOpen(t, disk, keys(2, 1), fsync, percent) || more
				require.Equal(t, n, countIn(t, onDisk(disk, keys(2, 1))))
				require.Equal(t, n, countIn(t, onDisk(disk, keys(2))))
			}
			require.True(t, more || fsync > 10, "the test has missed the fsyncs")
		}
	})
}

func TestRotationOnFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := faultdisk.New(1)
		disk.SetCapacity(64 << 20)
		l := open(t, onDisk(disk, keys(1)))
		n := produceSecret(t, l, 0, 2, 1)
		require.NoError(t, l.Close())
		disk.Occupy()
		require.Equal(t, n, countIn(t, onDisk(disk, keys(2, 1))))
		require.Equal(t, n, countIn(t, onDisk(disk, keys(2))))
	})
}

func TestFailedRestoreLeavesNoKeys(t *testing.T) {
	dir, empty := t.TempDir(), leat.DirBucket(t.TempDir())
	require.ErrorIs(t, leat.Restore(t.Context(), empty, dir, time.Time{}, leat.WithRestoreEncryption(keys(1))), leat.ErrNoBackup)
	require.NoError(t, open(t, leat.Config{Dir: dir}).Close())

	dir, _ = filled(t, keys(1))
	before := hashes(t, dir)
	require.ErrorAs(t, leat.Restore(t.Context(), empty, dir, time.Time{}, leat.WithRestoreEncryption(keys(2, 1))), new(*leat.DirectoryError))
	require.Equal(t, before, hashes(t, dir))
}
