package store

import (
	"bytes"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/store/db"
)

// walReadFS calls onRead after each read of a write-ahead log.
type walReadFS struct {
	vfs.FS
	onRead func(part []byte)
}

func (f *walReadFS) Unwrap() vfs.FS { return f.FS }

func (f *walReadFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.Open(name, opts...)
	if err != nil || !strings.HasSuffix(name, ".log") {
		return file, err
	}
	return walReadFile{file, f}, nil
}

type walReadFile struct {
	vfs.File
	fs *walReadFS
}

func (f walReadFile) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	f.fs.onRead(p[:n])
	return n, err
}

// TestCheckpointDuringWrites checks that concurrent writes do not corrupt a checkpoint. It uses a
// real disk, where the write-ahead log is preallocated beyond its end.
func TestCheckpointDuringWrites(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	nothing := func([]byte) {}
	fs := &walReadFS{FS: vfs.Default, onRead: nothing}
	open := func(name string) *Store {
		s, err := Open(db.Options{Dir: filepath.Join(dir, name), FS: fs})
		require.NoError(t, err)
		return s
	}
	// The first write-ahead log of a new database has an older format.
	require.NoError(t, open("log").Close())
	s := open("log")
	written := 0
	write := func(n int) {
		for range n {
			written++
			require.NoError(t, s.Update(func(tx *Tx) error {
				return tx.Set(strconv.Itoa(written), bytes.Repeat([]byte{1}, 10_000))
			}))
		}
	}
	write(5)
	durable := written
	fs.onRead = func(part []byte) {
		if bytes.HasSuffix(part, []byte{0}) { // the read reached the end of the log
			fs.onRead = nothing
			write(30)
		}
	}
	require.NoError(t, s.Checkpoint(filepath.Join(dir, "copy")))
	require.NoError(t, s.Close())

	c := open("copy")
	for i := range durable {
		_, ok, err := c.Get(strconv.Itoa(i + 1))
		require.NoError(t, err)
		require.True(t, ok, "key %d", i+1)
	}
	require.NoError(t, c.Close())
}
