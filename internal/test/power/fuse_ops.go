//go:build linux

package power

import (
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// cacheTimeout is the timeout of the kernel's entry and attribute caches. It is effectively infinite,
// because all changes go through the kernel.
const cacheTimeout = 24 * time.Hour

var _ fuse.RawFileSystem = (*session)(nil)

func (s *session) String() string { return "powertest" }

func (f *inode) attributes(out *fuse.Attr) {
	*out = fuse.Attr{Ino: f.id, Mode: f.mode, Nlink: f.links, Size: uint64(len(f.data)), Blocks: uint64(len(f.data)+511) / 512, Blksize: blockBytes}
	if f.names != nil {
		out.Nlink = 2
	}
	out.SetTimes(&f.modified, &f.modified, &f.modified)
}

// fillEntry fills in an entry response and increments the inode's lookup count, which Forget decrements.
func (s *session) fillEntry(f *inode, out *fuse.EntryOut) {
	s.inodes[f.id] = f
	s.lookups[f.id]++
	out.NodeId, out.Generation = f.id, 1
	out.SetEntryTimeout(cacheTimeout)
	out.SetAttrTimeout(cacheTimeout)
	f.attributes(&out.Attr)
}

func (s *session) Lookup(_ <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	if !s.begin() {
		return fuse.EIO
	}
	defer s.mu.Unlock()
	f := s.inodes[in.NodeId].names[name]
	if f == nil {
		return fuse.ENOENT
	}
	s.fillEntry(f, out)
	return fuse.OK
}

func (s *session) Forget(id, times uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lookups[id] -= times
	if s.lookups[id] == 0 && id != fuse.FUSE_ROOT_ID {
		delete(s.lookups, id)
		delete(s.inodes, id)
	}
}

func (s *session) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	if !s.begin() {
		return fuse.EIO
	}
	defer s.mu.Unlock()
	out.SetTimeout(cacheTimeout)
	s.inodes[in.NodeId].attributes(&out.Attr)
	return fuse.OK
}

func (s *session) SetAttr(_ <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	if !s.beginChange() {
		return fuse.EIO
	}
	defer s.mu.Unlock()
	f := s.inodes[in.NodeId]
	if mode, ok := in.GetMode(); ok {
		f.mode = f.mode&syscall.S_IFMT | mode
	}
	if size, ok := in.GetSize(); ok {
		f.resize(int(size))
	}
	if modified, ok := in.GetMTime(); ok {
		f.modified = modified
	}
	out.SetTimeout(cacheTimeout)
	f.attributes(&out.Attr)
	return fuse.OK
}

// create links a new inode into a directory.
func (s *session) create(dir uint64, name string, f *inode, out *fuse.EntryOut) fuse.Status {
	d := s.inodes[dir]
	if d.names[name] != nil {
		return fuse.Status(syscall.EEXIST)
	}
	s.last++
	f.id, f.modified = s.last, time.Now()
	(&change{edits: []edit{{d, name, f}}}).apply()
	s.fillEntry(f, out)
	return fuse.OK
}

func (s *session) Mkdir(_ <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	if !s.beginChange() {
		return fuse.EIO
	}
	defer s.mu.Unlock()
	return s.create(in.NodeId, name, newDirectory(0, syscall.S_IFDIR|in.Mode), out)
}

func (s *session) Create(_ <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	if !s.beginChange() {
		return fuse.EIO
	}
	defer s.mu.Unlock()
	return s.create(in.NodeId, name, &inode{mode: syscall.S_IFREG | in.Mode}, &out.EntryOut)
}

func (s *session) Unlink(_ <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	return s.remove(in.NodeId, name)
}

func (s *session) Rmdir(_ <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	return s.remove(in.NodeId, name)
}

func (s *session) remove(dir uint64, name string) fuse.Status {
	if !s.beginChange() {
		return fuse.EIO
	}
	defer s.mu.Unlock()
	d := s.inodes[dir]
	switch f := d.names[name]; {
	case f == nil:
		return fuse.ENOENT
	case len(f.names) > 0:
		return fuse.Status(syscall.ENOTEMPTY)
	}
	(&change{edits: []edit{{d, name, nil}}}).apply()
	return fuse.OK
}

func (s *session) Rename(_ <-chan struct{}, in *fuse.RenameIn, oldName, newName string) fuse.Status {
	const noReplace = 1
	if !s.beginChange() {
		return fuse.EIO
	}
	defer s.mu.Unlock()
	from, to := s.inodes[in.NodeId], s.inodes[in.Newdir]
	f, existing := from.names[oldName], to.names[newName]
	switch {
	case f == nil:
		return fuse.ENOENT
	case in.Flags&^noReplace != 0:
		return fuse.EINVAL
	case existing != nil && in.Flags&noReplace != 0:
		return fuse.Status(syscall.EEXIST)
	case existing != nil && len(existing.names) > 0:
		return fuse.Status(syscall.ENOTEMPTY)
	}
	(&change{edits: []edit{{to, newName, f}, {from, oldName, nil}}}).apply()
	return fuse.OK
}

func (s *session) Link(_ <-chan struct{}, in *fuse.LinkIn, name string, out *fuse.EntryOut) fuse.Status {
	if !s.beginChange() {
		return fuse.EIO
	}
	defer s.mu.Unlock()
	d, f := s.inodes[in.NodeId], s.inodes[in.Oldnodeid]
	switch {
	case d.names[name] != nil:
		return fuse.Status(syscall.EEXIST)
	case f.links == 0:
		return fuse.ENOENT
	}
	(&change{edits: []edit{{d, name, f}}}).apply()
	s.fillEntry(f, out)
	return fuse.OK
}

func (s *session) Open(_ <-chan struct{}, _ *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if !s.begin() {
		return fuse.EIO
	}
	defer s.mu.Unlock()
	out.OpenFlags = fuse.FOPEN_KEEP_CACHE
	return fuse.OK
}

func (s *session) Read(_ <-chan struct{}, in *fuse.ReadIn, into []byte) (fuse.ReadResult, fuse.Status) {
	if !s.begin() {
		return nil, fuse.EIO
	}
	defer s.mu.Unlock()
	data := s.inodes[in.NodeId].data
	n := copy(into, data[min(int(in.Offset), len(data)):])
	return fuse.ReadResultData(into[:n]), fuse.OK
}

func (s *session) Write(_ <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	if !s.beginChange() {
		return 0, fuse.EIO
	}
	defer s.mu.Unlock()
	s.inodes[in.NodeId].write(data, int(in.Offset))
	return uint32(len(data)), fuse.OK
}

// Fallocate accepts preallocation with FALLOC_FL_KEEP_SIZE as a no-op.
func (s *session) Fallocate(_ <-chan struct{}, in *fuse.FallocateIn) fuse.Status {
	const keepSize = 1
	if in.Mode != keepSize {
		return fuse.Status(syscall.EOPNOTSUPP)
	}
	return fuse.OK
}

func (s *session) Fsync(_ <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	if !s.beginChange() {
		return fuse.EIO
	}
	defer s.mu.Unlock()
	s.inodes[in.NodeId].sync()
	return fuse.OK
}

func (s *session) FsyncDir(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return s.Fsync(cancel, in)
}

// Flush is called when a file is closed. It syncs nothing.
func (s *session) Flush(<-chan struct{}, *fuse.FlushIn) fuse.Status { return fuse.OK }

func (s *session) OpenDir(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if !s.begin() {
		return fuse.EIO
	}
	defer s.mu.Unlock()
	names := s.inodes[in.NodeId].names
	var list []fuse.DirEntry
	for _, name := range slices.Sorted(maps.Keys(names)) {
		list = append(list, fuse.DirEntry{Name: name, Mode: names[name].mode, Ino: names[name].id, Off: uint64(len(list) + 1)})
	}
	s.last++
	s.listings[s.last] = list
	out.Fh = s.last
	return fuse.OK
}

func (s *session) ReadDir(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	if !s.begin() {
		return fuse.EIO
	}
	defer s.mu.Unlock()
	for _, e := range s.listings[in.Fh][in.Offset:] {
		if !out.AddDirEntry(e) {
			break
		}
	}
	return fuse.OK
}

func (s *session) ReleaseDir(in *fuse.ReleaseIn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.listings, in.Fh)
}

// StatFs reports enough free space for any test.
func (s *session) StatFs(_ <-chan struct{}, _ *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	const blocks = 100 << 30 / blockBytes
	*out = fuse.StatfsOut{Blocks: blocks, Bfree: blocks, Bavail: blocks, Files: blocks, Ffree: blocks, Bsize: blockBytes, Frsize: blockBytes, NameLen: 255}
	return fuse.OK
}
