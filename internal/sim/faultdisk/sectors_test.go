package faultdisk

import (
	"io"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

const letters = "abcdefghijklmnopqrstuvwxyz"

func diskWithLetters(t *testing.T) *Disk {
	d := New(1)
	require.NoError(t, writeFile(d.FS(), "/f", []byte(letters)))
	return d
}

func TestSpoilSectorFollowsTheBytes(t *testing.T) {
	d := diskWithLetters(t)
	require.NoError(t, d.FS().Link("/f", "/link"))
	require.NoError(t, d.SpoilSector("/f", 10))
	require.NoError(t, d.FS().Rename("/f", "/renamed"))
	require.NoError(t, writeFile(d.FS(), "/f", []byte(letters)))
	d.Crash(0)

	for _, name := range []string{"/link", "/renamed"} {
		data, err := readFile(d.FS(), name)
		require.ErrorIs(t, err, syscall.EIO)
		require.Equal(t, letters[:10], string(data))
	}
	data, err := readFile(d.FS(), "/f")
	require.NoError(t, err)
	require.Equal(t, letters, string(data))

	f, err := d.FS().Open("/link")
	require.NoError(t, err)
	defer f.Close()
	for offset := range int64(len(letters)) {
		_, err := f.ReadAt(make([]byte, 1), offset)
		require.Equal(t, 10 <= offset && offset < 18, err != nil, "offset %d", offset)
	}
}

func TestFailReadFailsOnce(t *testing.T) {
	d := diskWithLetters(t)
	f, err := d.FS().Open("/f")
	require.NoError(t, err)
	defer f.Close()
	failed := d.FailRead("/f", 10)
	_, err = f.ReadAt(make([]byte, 10), 0)
	require.NoError(t, err)
	require.False(t, failed())
	_, err = f.ReadAt(make([]byte, 10), 1)
	require.ErrorIs(t, err, syscall.EIO)
	require.True(t, failed())
	_, err = f.ReadAt(make([]byte, 10), 1)
	require.NoError(t, err)
}

func TestOpenFileSeesFlipAtAndTruncate(t *testing.T) {
	d := diskWithLetters(t)
	f, err := d.FS().Open("/f")
	require.NoError(t, err)
	defer f.Close()
	require.NoError(t, d.FlipAt("/f", 1))
	require.NoError(t, d.Truncate("/f", 4))
	data, err := io.ReadAll(f)
	require.NoError(t, err)
	require.Equal(t, "accd", string(data))
}
