package overlay

import (
	"errors"
	"io"
	"io/fs"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
)

var errFull = errors.New("limit")

func write(fsys vfs.FS, name, text string) error {
	f, err := fsys.OpenReadWrite(name, "")
	if err != nil {
		return err
	}
	_, err = f.Write([]byte(text))
	return errors.Join(err, f.Close())
}

func read(t *testing.T, fsys vfs.FS, name string) string {
	f, err := fsys.Open(name)
	require.NoError(t, err)
	b, err := io.ReadAll(f)
	require.NoError(t, errors.Join(err, f.Close()))
	return string(b)
}

func newSource(t *testing.T) *vfs.MemFS {
	mem := vfs.NewMem()
	require.NoError(t, errors.Join(mem.MkdirAll("d/sub", 0o755), write(mem, "d/a", "aaaa"), write(mem, "d/sub/b", "bbbb")))
	return mem
}

func TestChangesStayInMemory(t *testing.T) {
	mem := newSource(t)
	before, o := mem.String(), New(mem, "d", 100, errFull)
	require.NoError(t, errors.Join(o.Link("d/a", "d/link"), write(o, "d/a", "x"), o.Remove("d/a"), o.MkdirAll("d/p/q", 0o755), o.Rename("d/sub", "d/p/q/r")))
	require.Equal(t, "xaaa", read(t, o, "d/link"))
	require.Equal(t, "bbbb", read(t, o, "d/p/q/r/b"))
	names, err := o.List("d")
	require.NoError(t, err)
	require.Equal(t, []string{"link", "p"}, names)

	require.ErrorIs(t, o.Remove("d/sub/b"), fs.ErrNotExist)
	require.ErrorIs(t, o.Link("d/p/q/r/b", "d/link"), fs.ErrExist)
	require.Error(t, o.Remove("d/p"))
	for _, err := range []error{write(o, "d/../e", "x"), o.MkdirAll("/e/f", 0o755), o.Rename("d/link", "e"), o.RemoveAll("d")} {
		require.ErrorIs(t, err, errOutside)
	}
	require.Equal(t, before, mem.String())
	require.Equal(t, "aaaa", read(t, mem, "d/a"))
}

func TestLimitCountsNamedAndOpenFiles(t *testing.T) {
	o := New(newSource(t), "d", 6, errFull)
	require.NoError(t, write(o, "d/sub/c", "ccc"))
	f, err := o.Open("d/sub/c")
	require.NoError(t, errors.Join(err, o.RemoveAll("d/sub")))
	require.ErrorIs(t, write(o, "d/a", "x"), errFull)
	require.NoError(t, errors.Join(f.Close(), write(o, "d/a", "123456")))
	require.ErrorIs(t, write(o, "d/a", "1234567"), errFull)
}
