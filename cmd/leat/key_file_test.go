package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/test/testenv"
)

// Another key cannot open existing data, and writing it to the file would destroy the right one.
func TestKeyFileErrorsAdviseNoOtherKey(t *testing.T) {
	t.Parallel()
	const advice = `(?i)generate|openssl|new key`
	right, wrong := strings.Repeat("1", 64), strings.Repeat("2", 64)
	dir, bucket := t.TempDir(), "file://"+filepath.ToSlash(t.TempDir())
	rightFile := testenv.File(t, "key", right)
	stored, release, err := serve.OpenBucket("--bucket", bucket, settings.KeyFile(rightFile))
	require.NoError(t, err)
	defer release()
	l, err := leat.Open(t.Context(), leat.Config{Dir: dir, Encryption: leat.KeyFile(rightFile), Remote: &leat.RemoteConfig{Bucket: stored}})
	require.NoError(t, err)
	require.NoError(t, withTopicAndTable(t, l).Close())

	for name, file := range map[string]string{
		"joined lines": testenv.File(t, "key", wrong+right+"\n"),
		"truncated":    testenv.File(t, "key", right[:60]),
		"empty":        testenv.File(t, "key", ""),
		"wrong":        testenv.File(t, "key", wrong),
		"missing":      filepath.Join(t.TempDir(), "key"),
	} {
		_, err := leat.Open(t.Context(), leat.Config{Dir: dir, Encryption: leat.KeyFile(file)})
		require.ErrorIs(t, err, leat.ErrEncryptionKey, name)
		require.NotRegexp(t, advice, err.Error(), name)
		for _, command := range []string{
			"serve --listen 127.0.0.1:0 --dir DIR --dir-key-file KEY", "topic list --dir DIR --dir-key-file KEY", "salvage --dir DIR --dir-key-file KEY",
			"backup list URL --bucket-key-file KEY", "backup verify URL --bucket-key-file KEY",
		} {
			args := strings.Fields(strings.NewReplacer("DIR", dir, "KEY", file, "URL", bucket).Replace(command))
			r := leatIn(t, testContext(t), "", args...)
			require.NotZero(t, r.status, "%s: %s", name, command)
			require.Regexp(t, `key file|encryption key`, r.stderr, "%s: %s", name, command)
			require.NotRegexp(t, advice, r.stderr, "%s: %s", name, command)
		}
	}
}
