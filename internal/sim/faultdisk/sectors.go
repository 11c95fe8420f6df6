package faultdisk

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// badSector replaces the bytes of a bad sector. The fault is thus part of the file's contents, and follows them
// through links, renames and crashes. No program can copy it, because no read returns it.
const badSector = "\xba\xd5\xec\x70\x9e\x10\xf3\x57"

// SpoilSector makes every read of the 8 bytes at an offset fail with syscall.EIO, or of the last 8 bytes if the file ends
// sooner. As on a real disk, the fault lasts under every name of the file, until the bytes are overwritten.
func (d *Disk) SpoilSector(path string, offset int64) error {
	size, err := d.Size(path)
	if err != nil {
		return err
	}
	last := size - int64(len(badSector))
	if last < 0 {
		return fmt.Errorf("faultdisk: %s has only %d bytes", path, size)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.sectors.spoiled.Store(true)
	return overwrite(d.current.mem.MemFS, path, min(offset, last), []byte(badSector)...)
}

// FailRead makes the next read of the byte at an offset fail with syscall.EIO. failed reports whether that has happened.
// FailRead replaces an earlier call.
func (d *Disk) FailRead(path string, offset int64) (failed func() bool) {
	once := &failedRead{path: key(path), offset: offset}
	d.sectors.once.Store(once)
	return once.done.Load
}

// sectors holds the read faults of a disk.
type sectors struct {
	spoiled atomic.Bool // a file may contain badSector
	once    atomic.Pointer[failedRead]

	mu   sync.Mutex
	open map[*sectorFile]bool
}

type failedRead struct {
	path   string
	offset int64
	done   atomic.Bool
}

// cut makes the open handles of a file end at length. Pebble's in-memory files cannot shrink.
func (s *sectors) cut(path string, length int64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for f := range s.open {
		if f.path == key(path) {
			f.end.Store(&length)
		}
	}
}

// sectorFS injects the faults of sectors into reads.
type sectorFS struct {
	vfs.FS
	sectors *sectors
}

func (s sectorFS) Unwrap() vfs.FS { return s.FS }

func (s sectorFS) Open(name string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := s.FS.Open(name, opts...)
	return s.wrap(name, f, err)
}

func (s sectorFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := s.FS.OpenReadWrite(name, c, opts...)
	return s.wrap(name, f, err)
}

func (s sectorFS) wrap(name string, inner vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	f := &sectorFile{File: inner, sectors: s.sectors, path: key(name)}
	s.sectors.mu.Lock()
	defer s.sectors.mu.Unlock()
	if s.sectors.open == nil {
		s.sectors.open = make(map[*sectorFile]bool)
	}
	s.sectors.open[f] = true
	return f, nil
}

type sectorFile struct {
	vfs.File
	sectors  *sectors
	path     string
	position int64                 // of Read and Write
	end      atomic.Pointer[int64] // see cut
}

func (f *sectorFile) Close() error {
	f.sectors.mu.Lock()
	delete(f.sectors.open, f)
	f.sectors.mu.Unlock()
	return f.File.Close()
}

func (f *sectorFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	f.position += int64(n)
	return n, err
}

func (f *sectorFile) Read(p []byte) (int, error) {
	n, err := f.readable(f.position, len(p))
	if n == 0 && err != nil {
		return 0, err
	}
	// Like read(2), return the bytes before a fault, and leave the error to the next call.
	n, err = f.File.Read(p[:n])
	f.position += int64(n)
	return n, err
}

func (f *sectorFile) ReadAt(p []byte, offset int64) (int, error) {
	n, fault := f.readable(offset, len(p))
	n, err := f.File.ReadAt(p[:n], offset)
	if fault != nil {
		return n, fault
	}
	return n, err
}

// readable returns how many of the n bytes at an offset precede the first fault, and that fault.
func (f *sectorFile) readable(offset int64, n int) (_ int, fault error) {
	if end := f.end.Load(); end != nil && offset+int64(n) > *end {
		n, fault = int(max(*end-offset, 0)), io.EOF
	}
	if once := f.sectors.once.Load(); once != nil && once.path == f.path {
		covered := offset <= once.offset && once.offset < offset+int64(n)
		if covered && !once.done.Swap(true) {
			return 0, f.ioError()
		}
	}
	if !f.sectors.spoiled.Load() || n == 0 {
		return n, fault
	}
	// A read fails even if it covers only the first or the last byte of the sector.
	const margin = len(badSector) - 1
	before := int(min(offset, int64(margin)))
	around := make([]byte, before+n+margin)
	read, _ := f.File.ReadAt(around, offset-int64(before)) // the caller's own read returns any error
	if at := bytes.Index(around[:read], []byte(badSector)); at >= 0 {
		return max(at-before, 0), f.ioError()
	}
	return n, fault
}

func (f *sectorFile) ioError() error {
	return &os.PathError{Op: "read", Path: f.path, Err: syscall.EIO}
}
