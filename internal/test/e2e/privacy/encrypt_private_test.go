package privacy

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/store/db"
)

func TestRestoreOfEncryptedLogNeedsKey(t *testing.T) {
	remote, dir := &leat.RemoteConfig{Bucket: leat.DirBucket(t.TempDir()), AllowUnencrypted: true}, t.TempDir()
	l := open(t, leat.Config{Dir: t.TempDir(), Encryption: keys(1), Remote: remote})
	n := produceSecret(t, l, 0, 3, 10)
	require.NoError(t, l.Close())

	require.ErrorIs(t, leat.Restore(t.Context(), remote.Bucket, dir, time.Time{}), leat.ErrEncryptionKey)
	_, err := leat.Open(t.Context(), leat.Config{Dir: dir, Remote: remote})
	require.ErrorIs(t, err, leat.ErrEncryptionKey)
	require.Empty(t, readable(t, dir))
	require.Equal(t, n, countIn(t, leat.Config{Dir: dir, Encryption: keys(2), Remote: remote}))
}

func TestDirectoriesArePrivate(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no modes")
	}
	ctx, b := t.Context(), leat.DirBucket(t.TempDir())
	t.Chdir(t.TempDir())
	for _, dir := range []string{"existing", "empty"} {
		require.NoError(t, os.Mkdir(dir, 0o755))
		require.NoError(t, os.Chmod(dir, 0o755)) // whatever the umask
	}
	require.NoError(t, open(t, leat.Config{Dir: "existing"}).Close())
	l := open(t, leat.Config{Dir: filepath.Join("parent", "data"), Remote: &leat.RemoteConfig{Bucket: b}})
	produceSecret(t, l, 0, 3, 10)
	require.NoError(t, l.Checkpoint(ctx, "checkpoint"))
	require.NoError(t, l.Close())
	require.NoError(t, leat.Restore(ctx, b, "restored", time.Time{}))
	require.NoError(t, leat.Restore(ctx, b, "empty", time.Time{}))
	_, err := leat.Convert(ctx, leat.ConvertConfig{From: "existing", To: "converted", Encryption: keys(1)})
	require.NoError(t, err)
	require.NoError(t, os.CopyFS("shared", os.DirFS("checkpoint")))
	require.NoError(t, backup.Restore(ctx, "shared", "copied", nil))

	for dir, want := range map[string]os.FileMode{"existing": 0o700, "empty": 0o700,
		"parent/data": 0o700, "checkpoint": 0o700, "restored": 0o700, "converted": 0o700, "copied": 0o700} {
		info, err := os.Stat(dir)
		require.NoError(t, err)
		require.Equal(t, want, info.Mode().Perm(), dir)
	}
}

// Like a volume that belongs to another user, a directory with the sticky bit keeps its mode.
func TestFilesInSharedDirectoryArePrivate(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no modes")
	}
	const shared = os.ModeSticky | 0o777
	dir, restored, b := t.TempDir(), t.TempDir(), leat.DirBucket(t.TempDir())
	cfg := leat.Config{Dir: dir, Remote: &leat.RemoteConfig{Bucket: b}}
	write := func() {
		l := open(t, cfg)
		produceSecret(t, l, 0, 3, 10)
		require.NoError(t, l.Close())
	}
	write() // these files rely on their directory
	require.NoError(t, errors.Join(os.Chmod(dir, shared), os.Chmod(restored, shared)))
	write()
	require.NoError(t, leat.Restore(t.Context(), b, restored, time.Time{}))

	for _, dir := range []string{dir, restored} {
		info, err := os.Stat(dir)
		require.NoError(t, err)
		require.Equal(t, os.ModeDir|shared, info.Mode())
		requireRecordsPrivate(t, dir)
	}
}

// requireRecordsPrivate checks the subdirectories of dir, and those of its files that can have records.
func requireRecordsPrivate(t *testing.T, dir string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, e := range entries {
		info, err := e.Info()
		require.NoError(t, err)
		if e.IsDir() || db.IsImmutable(e.Name()) || strings.HasSuffix(e.Name(), ".log") {
			require.Zero(t, info.Mode()&0o077, e.Name())
		}
	}
}

func TestDirectoryWithOtherFilesKeepsMode(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no modes")
	}
	remote := &leat.RemoteConfig{Bucket: leat.DirBucket(t.TempDir())}
	var n int
	for _, step := range []string{"new", "restored"} {
		dir := t.TempDir()
		other := filepath.Join(dir, "postgres.conf")
		require.NoError(t, os.WriteFile(other, nil, 0o644))
		require.NoError(t, errors.Join(os.Chmod(dir, 0o755), os.Chmod(other, 0o644)))
		l := open(t, leat.Config{Dir: dir, Remote: remote})
		n = produceSecret(t, l, n, 3, 10)
		require.NoError(t, l.Close())

		for path, want := range map[string]os.FileMode{dir: 0o755, other: 0o644} {
			info, err := os.Stat(path)
			require.NoError(t, err)
			require.Equal(t, want, info.Mode().Perm(), step)
		}
		requireRecordsPrivate(t, dir)
		require.Equal(t, n, countIn(t, leat.Config{Dir: dir, Remote: remote}), step)
	}
}

func TestChangeOfModeIsLogged(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no modes")
	}
	dir := t.TempDir()
	write := func() string {
		var logged strings.Builder
		l := open(t, leat.Config{Dir: dir, Encryption: keys(1), Logger: slog.New(slog.NewTextHandler(&logged, nil))})
		produceSecret(t, l, 0, 3, 10)
		require.NoError(t, l.Close())
		return logged.String()
	}
	write()
	require.NoError(t, errors.Join(os.Mkdir(filepath.Join(dir, "lost+found"), 0o700), os.Chmod(dir, 0o755)))
	require.Contains(t, write(), `level=INFO msg="directory restricted to its owner"`)
	require.NotContains(t, write(), "restricted")
}

func TestReadOnlyOpenKeepsMode(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("Windows has no modes")
	}
	dir := t.TempDir()
	require.NoError(t, open(t, leat.Config{Dir: dir}).Close())
	require.NoError(t, os.Chmod(dir, 0o750))
	require.NoError(t, open(t, leat.Config{Dir: dir, ReadOnly: true}).Close())
	info, err := os.Stat(dir)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o750), info.Mode().Perm())
}
