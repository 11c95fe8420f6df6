package textfile_test

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base/textfile"
)

func TestDecode(t *testing.T) {
	for text, want := range map[string]string{
		"":                         "",
		"a\r\n\xe9\x00":            "a\r\n\xe9\x00",
		"\ufeffa\r\n\ufeffb\ufeff": "a\r\nb\ufeff",
		"\ufeff\xe9":               "\xe9",
		"\xff\xfea\x00\xe9\x00":    "aé",
		"\xfe\xff\xd8\x3d\xde\x00": "😀",
		"\xff\xfea\x00b":           "a\ufffd",
	} {
		require.Equal(t, want, string(textfile.Decode([]byte(text))), "%q", text)
	}
}

func TestReadLimit(t *testing.T) {
	file := filepath.Join(t.TempDir(), "file")
	require.NoError(t, os.WriteFile(file, make([]byte, 2<<10), 0o600))
	text, err := textfile.Read(file, 2<<10)
	require.NoError(t, err)
	require.Len(t, text, 2<<10)

	_, err = textfile.Read(file, 2<<10-1)
	require.ErrorIs(t, err, textfile.ErrTooLarge)
	_, err = textfile.ReadFrom(rand.Reader, "endless", 1<<20)
	require.EqualError(t, err, "read endless: file is too large: the limit is 1 MiB")
}
