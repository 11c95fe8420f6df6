package store

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/testenv"
)

// cachedPages reports for each page of a file whether it is in the page cache.
func cachedPages(t *testing.T, path string) (cached []bool) {
	f, err := os.Open(path)
	require.NoError(t, err)
	defer f.Close()
	info, err := f.Stat()
	require.NoError(t, err)
	mapped, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	require.NoError(t, err)
	defer func() { require.NoError(t, unix.Munmap(mapped)) }()
	flags := make([]byte, (len(mapped)+os.Getpagesize()-1)/os.Getpagesize())
	_, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&mapped[0])), uintptr(len(mapped)), uintptr(unsafe.Pointer(&flags[0])))
	require.Zero(t, errno)
	for _, flag := range flags {
		cached = append(cached, flag&1 != 0)
	}
	return cached
}

// needsEviction skips the test on a file system that ignores the advice, such as tmpfs.
func needsEviction(t *testing.T, dir string) {
	path := filepath.Join(dir, "probe")
	f, err := os.Create(path)
	require.NoError(t, err)
	_, err = f.Write(make([]byte, 64<<10))
	require.NoError(t, err)
	require.NoError(t, f.Sync())
	require.NoError(t, unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED))
	require.NoError(t, f.Close())
	if cachedPages(t, path)[0] {
		t.Skip("the file system of the temporary directory keeps its pages")
	}
}

func TestValueFilesLeaveThePageCacheBehindConsumers(t *testing.T) {
	dir := t.TempDir()
	needsEviction(t, dir)
	synctest.Test(t, func(t *testing.T) {
		s, err := Open(db.Options{Dir: filepath.Join(dir, "log"), ApartBytes: 1, TailCacheBytes: 1})
		require.NoError(t, err)
		defer func() { require.NoError(t, s.Close()) }()
		p := openPartitions(t, s, 1)[0]
		// Each batch fills a file, so the batch at an offset is in the file with the next number.
		write := func(files int) {
			for range files {
				appendTo(t, p, sealed(t, -1, -1, -1, 1, string(testenv.Noise(db.SmallValueFileBytes))))
				synctest.Wait()
			}
		}
		fetch := func(from base.Offset, maxBytes int) {
			require.NoError(t, p.Read(new(storetype.Fetch), from, maxBytes))
		}
		cached := func(file uint64) bool { return cachedPages(t, s.Values().Path(file))[0] }

		write(8)
		require.False(t, cached(3))
		require.True(t, cached(4))

		fetch(4, 1)
		write(4)
		require.False(t, cached(4))
		require.True(t, cached(5), "the consumer is there")
		time.Sleep(time.Minute)
		write(1)
		require.False(t, cached(8))

		fetch(0, db.SmallValueFileBytes+1000)
		for range 10_000 { // the disk works in real time
			if cached(3) {
				break
			}
			_ = unix.Nanosleep(&unix.Timespec{Nsec: 1e6}, nil) // a signal may end it early
		}
		require.True(t, cached(3), "the read-ahead covers two fetches")
		require.False(t, cached(4))
	})
}
