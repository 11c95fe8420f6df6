package cryptfs

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/leatlog/leat/internal/test/testenv"
)

func TestMain(m *testing.M) { testenv.Main(m) }

var userKey = bytes.Repeat([]byte{1}, keyBytes)

func open(t require.TestingT, disk vfs.FS) vfs.FS {
	c, err := Open(disk, "d", Options{Keys: Keys{userKey}, IsData: func(string) bool { return false }})
	require.NoError(t, err)
	return c
}

func read(t require.TestingT, fsys vfs.FS, name string) []byte {
	f, err := fsys.Open(name)
	require.NoError(t, err)
	data, err := io.ReadAll(f)
	require.NoError(t, errors.Join(err, f.Close()))
	return data
}

func write(t require.TestingT, fsys vfs.FS, name string, data []byte) {
	f, err := fsys.Create(name, "")
	require.NoError(t, err)
	_, err = f.Write(bytes.Clone(data))
	require.NoError(t, errors.Join(err, f.Close()))
}

func unhex(t *testing.T, s string) []byte {
	b, err := hex.DecodeString(s)
	require.NoError(t, err)
	return b
}

// The bytes were computed from the package's description, with another implementation of HKDF and AES.
func TestStoredFormat(t *testing.T) {
	disk := vfs.NewMem()
	require.NoError(t, disk.MkdirAll("d", 0o700))
	write(t, disk, "d/"+keysName, unhex(t, "6c6561746b6579315f02a05c22c9ec9704040404040404040404040440a48850ded618cd3b953164dc12665baf7e2b43"+
		"7c94985cb832a21eb382cfeeb6ba50ec4194142e252bba1675495f4702033c190c1258b50705987cf637427964eeb8bd6320dd3027285ef3a656ece6b8c0c286"))
	write(t, disk, "d/f", unhex(t, "006c656174656e3100000000000000010505050505050505050505050505050506060606060606060606060606060606"+
		"eb531e4b41b1e4d161ffd7f19217b666d13b95317377017466f3185592c6946fb567ef66356d293e199deb8a96af939c88f58215b8"))
	require.Equal(t, "a text of more than two blocks of AES", string(read(t, open(t, disk), "d/f")))
}

func TestPiecesAtAnyOffset(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := open(t, vfs.NewMem())
		pieces := rapid.SliceOfN(rapid.SliceOfN(rapid.Byte(), 1, 70), 1, 8).Draw(t, "pieces")
		want := bytes.Join(pieces, nil)
		sequential, err := c.Create("d/a", "")
		require.NoError(t, err)
		var offsets []int
		for i, p := range pieces {
			offsets = append(offsets, i)
			_, err := sequential.Write(p)
			require.NoError(t, err)
		}
		for _, i := range rapid.Permutation(offsets).Draw(t, "order") {
			f, err := c.OpenReadWrite("d/b", "")
			require.NoError(t, err)
			_, err = f.WriteAt(pieces[i], int64(len(bytes.Join(pieces[:i], nil))))
			require.NoError(t, errors.Join(err, f.Close()))
		}
		require.Equal(t, want, bytes.Join(pieces, nil), "a write has changed its argument")
		for _, name := range []string{"d/a", "d/b"} {
			f, err := c.Open(name)
			require.NoError(t, err)
			info, err := f.Stat()
			require.NoError(t, err)
			require.EqualValues(t, len(want), info.Size())
			from := rapid.IntRange(0, len(want)).Draw(t, "from")
			got, err := io.ReadAll(io.NewSectionReader(f, int64(from), 1000))
			require.NoError(t, err)
			require.Equal(t, want[from:], got)
		}
	})
}

func TestWriteAtNeverReusesTheKeyStream(t *testing.T) {
	disk, text := vfs.NewMem(), []byte("the contents of a file")
	first := open(t, disk)
	write(t, first, "d/f", text)
	writeAt := func(c vfs.FS, p []byte, at int) error {
		f, err := c.OpenReadWrite("d/f", "")
		require.NoError(t, err)
		_, err = f.WriteAt(p, int64(at))
		return errors.Join(err, f.Close())
	}
	later := open(t, disk)
	require.NoError(t, writeAt(first, text[4:12], 4))
	require.NoError(t, writeAt(later, text[4:12], 4))
	require.ErrorIs(t, writeAt(first, text[:12], 4), ErrOverwrite)
	require.ErrorIs(t, writeAt(later, text, len(text)), ErrOverwrite)
	require.Equal(t, text, read(t, later, "d/f"))
	require.NoError(t, writeAt(first, text, len(text)))
}

// fullFile accepts one byte of each write.
type fullFile struct{ vfs.File }

func (f fullFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p[:1])
	if err == nil && len(p) > 1 {
		err = syscall.ENOSPC
	}
	return n, err
}

func TestWriteContinuesAfterAnError(t *testing.T) {
	c, text := open(t, vfs.NewMem()), []byte("a text that the disk takes byte by byte")
	f, err := c.Create("d/f", "")
	require.NoError(t, err)
	f.(*file).File = fullFile{f.(*file).File}
	for rest := text; len(rest) > 0; {
		n, _ := f.Write(rest)
		rest = rest[n:]
	}
	require.Equal(t, text, read(t, c, "d/f"))
}

// FuzzHeader checks that a file with a changed header reads as zeros.
func FuzzHeader(f *testing.F) {
	for _, at := range []int{0, indexAt, writerAt - 1, writerAt, checkAt - 1, headerBytes - 1} {
		f.Add(append(make([]byte, at), 0x80))
	}
	disk, text := vfs.NewMem(), []byte("the contents")
	c := open(f, disk)
	write(f, c, "d/f", text)
	stored := read(f, disk, "d/f")
	f.Fuzz(func(t *testing.T, flips []byte) {
		changed, want := bytes.Clone(stored), text
		for i, b := range flips[:min(len(flips), headerBytes)] {
			changed[i] ^= b
		}
		if !bytes.Equal(changed, stored) {
			want = make([]byte, len(text))
		}
		write(t, disk, "d/changed", changed)
		require.Equal(t, want, read(t, c, "d/changed"))
	})
}

// FuzzKeyFile checks that only the key opens a key file, even one with a valid CRC.
func FuzzKeyFile(f *testing.F) {
	f.Add([]byte(seal(random(keyBytes), random(keyBytes))))
	f.Add([]byte(keysMagic + "12345678"))
	f.Fuzz(func(t *testing.T, b []byte) {
		for _, s := range []sealed{b, withCRC(b)} {
			if s.isIntact() {
				_, err := s.unseal(Keys{userKey})
				require.ErrorIs(t, err, ErrKey)
			}
		}
	})
}
