package leats3

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/backup/bucket/buckettest"
	"github.com/leatlog/leat/internal/test/addrtest"
	"github.com/leatlog/leat/internal/test/miniotest"
	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMinIO(t *testing.T) {
	testenv.SoakOnly(t, "runs MinIO")
	url := miniotest.Start(t)
	empty := func(t *testing.T) bucket.Bucket { return mustOpen(t, strings.Replace(url, "?", "/"+t.Name()+"?", 1)) }
	t.Run("Plain", func(t *testing.T) { buckettest.Run(t, empty) })
	t.Run("Wrapped", func(t *testing.T) {
		buckettest.Run(t, func(t *testing.T) bucket.Bucket {
			b, err := bucket.Encrypted(bucket.WithTimeouts(empty(t), time.Minute), buckettest.Bytes(32))
			require.NoError(t, err)
			return b
		})
	})
	t.Run("Duplicates", func(t *testing.T) { // MinIO responds before the end of the upload, and drops the connection
		b, data := empty(t), buckettest.Bytes(16<<20)
		require.NoError(t, bucket.Put(t.Context(), b, "a", data))
		for _, size := range []int{1, 1 << 20} {
			for range 100 {
				require.ErrorIs(t, bucket.Put(t.Context(), b, "a", data[:size]), fs.ErrExist, "%d bytes", size)
			}
		}
		require.ErrorIs(t, bucket.Put(t.Context(), b, "a", data), fs.ErrExist)
	})
	t.Run("Pages", func(t *testing.T) {
		b := empty(t)
		var want []string
		for i := range 1010 {
			want = append(want, fmt.Sprintf("%04d", i))
			require.NoError(t, bucket.Put(t.Context(), b, want[i], nil))
		}
		require.Equal(t, want, buckettest.Names(t, b, ""))
	})
	t.Run("NoKMS", func(t *testing.T) {
		require.ErrorIs(t, bucket.Put(t.Context(), mustOpen(t, url+"&sse=aws:kms"), "a", nil), errors.ErrUnsupported)
	})
	buckettest.Fails(t, t.Context(), mustOpen(t, strings.Replace(url, "?", "-missing?", 1)), bucket.ErrNoBucket)
	buckettest.Fails(t, t.Context(), mustOpen(t, url, WithCredentials(miniotest.AccessKeyID, "wrong", "")), fs.ErrPermission)
}

func TestMinIOWithKMS(t *testing.T) {
	testenv.SoakOnly(t, "runs MinIO")
	if program, err := exec.LookPath("minio"); err == nil { // miniotest passes no variables on
		dir := t.TempDir()
		script := fmt.Appendf(nil, "#!/bin/sh\nMINIO_KMS_SECRET_KEY=leat:%s= exec %q \"$@\"\n", strings.Repeat("A", 43), program)
		require.NoError(t, os.WriteFile(filepath.Join(dir, "minio"), script, 0o700))
		t.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
	}
	url := miniotest.Start(t)
	for name, query := range map[string]string{"S3": "&sse=AES256", "KMS": "&sse=aws:kms", "Key": "&sse-kms-key-id=leat"} {
		t.Run(name, func(t *testing.T) {
			buckettest.Run(t, func(t *testing.T) bucket.Bucket {
				return mustOpen(t, strings.Replace(url, "?", "/"+t.Name()+"?", 1)+query)
			})
		})
	}
	require.Error(t, bucket.Put(t.Context(), mustOpen(t, url+"&sse-kms-key-id=other"), "a", nil))
}

// TestGarageOverwrites shows why leat tests a store before it relies on conditional writes: Garage ignores the
// condition, and no response reveals that.
func TestGarageOverwrites(t *testing.T) {
	testenv.SoakOnly(t, "runs Garage")
	b := startGarage(t)
	require.NoError(t, bucket.Put(t.Context(), b, "a", []byte("first")))
	require.NoError(t, bucket.Put(t.Context(), b, "a", []byte("second")))
	got, err := bucket.Get(t.Context(), b, "a", 0, bucket.ToEnd, nil)
	require.NoError(t, err)
	require.Equal(t, "second", string(got))
}

func startGarage(t *testing.T) *Bucket {
	program, err := exec.LookPath("garage")
	if err != nil {
		t.Skip("needs garage on PATH, from the conda-forge package garage")
	}
	dir, rpc, api := t.TempDir(), addrtest.Free(t), addrtest.Free(t)
	id, key, config := "GK"+strings.Repeat("1", 24), strings.Repeat("2", 64), filepath.Join(dir, "garage.toml")
	require.NoError(t, os.WriteFile(config, fmt.Appendf(nil, `
metadata_dir = %q
data_dir = %q
db_engine = "sqlite"
replication_factor = 1
rpc_bind_addr = %q
rpc_public_addr = %[3]q
rpc_secret = %q
[s3_api]
s3_region = "garage"
api_bind_addr = %q
`, filepath.Join(dir, "meta"), filepath.Join(dir, "data"), rpc, key, api), 0o600))
	garage := func(args ...string) *exec.Cmd {
		cmd := exec.CommandContext(t.Context(), program, args...)
		cmd.Env = []string{"GARAGE_CONFIG_FILE=" + config}
		return cmd
	}
	server := garage("server")
	require.NoError(t, server.Start())
	t.Cleanup(func() { _ = server.Wait() }) // the end of the test's context kills it
	require.Eventually(t, func() bool { return garage("status").Run() == nil }, time.Minute, 100*time.Millisecond)
	node, err := garage("node", "id", "--quiet").Output()
	require.NoError(t, err)
	for _, args := range [][]string{
		{"layout", "assign", "--zone", "a", "--capacity", "1G", string(node[:16])},
		{"layout", "apply", "--version", "1"},
		{"bucket", "create", "leat"},
		{"key", "import", "--yes", id, key},
		{"bucket", "allow", "--read", "--write", "--key", id, "leat"},
	} {
		out, err := garage(args...).CombinedOutput()
		require.NoError(t, err, "garage %s: %s", args, out)
	}
	return mustOpen(t, "s3://leat?region=garage&endpoint=http://"+api, WithCredentials(id, key, ""))
}
