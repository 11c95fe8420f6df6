package bucket_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
)

func TestAgePassesThroughWrappers(t *testing.T) {
	dir := t.TempDir()
	b, err := bucket.Encrypted(bucket.WithTimeouts(bucket.Dir(dir), time.Hour), make([]byte, 32))
	require.NoError(t, err)
	require.NoError(t, bucket.Put(t.Context(), b, "a", []byte("a")))
	require.NoError(t, os.Chtimes(filepath.Join(dir, "a"), time.Time{}, time.Now().Add(-100*time.Hour)))
	age, ok, err := bucket.Age(t.Context(), b, "a")
	require.NoError(t, err)
	require.True(t, ok)
	require.InDelta(t, 100, age.Hours(), 1)
	files, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, files, 1)
}
