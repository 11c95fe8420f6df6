package bucket_test

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/bucket/buckettest"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

func TestDirConformance(t *testing.T) {
	buckettest.Run(t, func(t *testing.T) bucket.Bucket { return bucket.Dir(t.TempDir()) })
}

func TestDirMissingRoot(t *testing.T) {
	root := filepath.Join(t.TempDir(), "root")
	b := bucket.Dir(root)
	buckettest.Fails(t, t.Context(), b, bucket.ErrNoBucket)
	require.NoError(t, os.Mkdir(root, 0o700))
	require.NoError(t, bucket.Put(t.Context(), b, "a/1", nil))
	require.NoError(t, bucket.Put(t.Context(), b, "b/1", nil))

	var last error
	for _, last = range b.List(t.Context(), "") {
		require.NoError(t, os.RemoveAll(root))
	}
	require.ErrorIs(t, last, bucket.ErrNoBucket)
	require.ErrorContains(t, last, bucket.Location(b))
	buckettest.Fails(t, t.Context(), b, bucket.ErrNoBucket)

	require.NoError(t, os.WriteFile(root, nil, 0o600))
	buckettest.Fails(t, t.Context(), b, bucket.ErrNoBucket)
	t.Chdir(t.TempDir())
	buckettest.Fails(t, t.Context(), bucket.Dir(""), bucket.ErrNoBucket)
}

func TestDirInvalidArguments(t *testing.T) {
	root := filepath.Join(t.TempDir(), "root")
	require.NoError(t, os.Mkdir(root, 0o700))
	b := bucket.Dir(root)
	for _, name := range []string{"", ".", "..", "../x", "a/../../x", root + "/x", "a//b", "a/", `a\b`, "a b", "~tmp-1", "é"} {
		assert.ErrorIs(t, bucket.Put(t.Context(), b, name, nil), fs.ErrInvalid, name)
		assert.ErrorIs(t, b.Delete(t.Context(), name), fs.ErrInvalid, name)
		_, err := b.Read(t.Context(), name, 0, 1)
		assert.ErrorIs(t, err, fs.ErrInvalid, name)
		_, err = bucket.First(t.Context(), b, name+"/")
		assert.ErrorIs(t, err, fs.ErrInvalid, name)
	}
	_, err := b.Read(t.Context(), "a", -1, 1)
	assert.ErrorIs(t, err, fs.ErrInvalid)
	assert.ErrorIs(t, b.Create(t.Context(), "a", nil, -1), fs.ErrInvalid)
}

func TestDirNameConflict(t *testing.T) {
	b := bucket.Dir(t.TempDir())
	require.NoError(t, bucket.Put(t.Context(), b, "a/b", nil))
	for _, name := range []string{"a", "a/b/c"} {
		err := bucket.Put(t.Context(), b, name, nil)
		require.Error(t, err)
		require.NotErrorIs(t, err, fs.ErrExist)
		require.NotErrorIs(t, err, fs.ErrNotExist)
	}
}

func TestDirFiles(t *testing.T) {
	root := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(root, "lost+found"), 0o700))
	for name, hours := range map[string]time.Duration{"~tmp-stale": 25, "~tmp-recent": 23, "lost+found/1": 25, "old": 25} {
		path, modified := filepath.Join(root, name), time.Now().Add(-hours*time.Hour)
		require.NoError(t, os.WriteFile(path, nil, 0o600))
		require.NoError(t, os.Chtimes(path, modified, modified))
	}
	b := bucket.Dir(root)
	require.NoError(t, bucket.Put(t.Context(), b, "a/b/c", nil))
	require.ErrorIs(t, bucket.Put(t.Context(), b, "a/b/c", nil), fs.ErrExist)
	require.Equal(t, []string{"a/b/c", "old"}, buckettest.Names(t, b, ""))
	if runtime.GOOS != "windows" {
		for name, want := range map[string]fs.FileMode{"a": 0o700, "a/b": 0o700, "a/b/c": 0o600} {
			info, err := os.Stat(filepath.Join(root, name))
			require.NoError(t, err)
			require.Equal(t, want, info.Mode().Perm(), name)
		}
	}
	require.NoError(t, b.Delete(t.Context(), "a/b/c"))
	left, err := fs.Glob(os.DirFS(root), "*")
	require.NoError(t, err)
	require.Equal(t, []string{"lost+found", "old", "~tmp-recent"}, left)
}

func TestDirCreateWhileDeletesRemoveParents(t *testing.T) {
	root := t.TempDir()
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			b, name := bucket.Dir(root), fmt.Sprint("a/b/", i)
			for range testenv.Size(30, 500) {
				assert.NoError(t, bucket.Put(t.Context(), b, name, nil))
				assert.Contains(t, buckettest.Names(t, b, ""), name)
				assert.NoError(t, b.Delete(t.Context(), name))
			}
		})
	}
	wg.Wait()
}

func TestDirFileTruncatedDuringRead(t *testing.T) {
	root := t.TempDir()
	b := bucket.Dir(root)
	require.NoError(t, bucket.Put(t.Context(), b, "a", []byte("contents")))
	r, err := b.Read(t.Context(), "a", 0, bucket.ToEnd)
	require.NoError(t, err)
	defer r.Close()
	require.NoError(t, os.Truncate(filepath.Join(root, "a"), 3))
	_, err = io.ReadAll(r)
	require.ErrorIs(t, err, io.ErrUnexpectedEOF)
}
