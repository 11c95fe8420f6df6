//go:build linux

package powertest

import (
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// cached is the timeout of the kernel's entry and attribute caches. It is effectively infinite,
// because all changes go through the kernel.
const cached = 24 * time.Hour

var _ fuse.RawFileSystem = (*life)(nil)

func (l *life) String() string { return "powertest" }

func (f *inode) attributes(out *fuse.Attr) {
	*out = fuse.Attr{Ino: f.id, Mode: f.mode, Nlink: f.links, Size: uint64(len(f.data)), Blocks: uint64(len(f.data)+511) / 512, Blksize: blockBytes}
	if f.names != nil {
		out.Nlink = 2
	}
	out.SetTimes(&f.modified, &f.modified, &f.modified)
}

// tell fills in an entry response and increments the inode's lookup count, which Forget decrements.
func (l *life) tell(f *inode, out *fuse.EntryOut) {
	l.inodes[f.id] = f
	l.known[f.id]++
	out.NodeId, out.Generation = f.id, 1
	out.SetEntryTimeout(cached)
	out.SetAttrTimeout(cached)
	f.attributes(&out.Attr)
}

func (l *life) Lookup(_ <-chan struct{}, in *fuse.InHeader, name string, out *fuse.EntryOut) fuse.Status {
	if !l.begin() {
		return fuse.EIO
	}
	defer l.mu.Unlock()
	f := l.inodes[in.NodeId].names[name]
	if f == nil {
		return fuse.ENOENT
	}
	l.tell(f, out)
	return fuse.OK
}

func (l *life) Forget(id, times uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.known[id] -= times; l.known[id] == 0 && id != fuse.FUSE_ROOT_ID {
		delete(l.known, id)
		delete(l.inodes, id)
	}
}

func (l *life) GetAttr(_ <-chan struct{}, in *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	if !l.begin() {
		return fuse.EIO
	}
	defer l.mu.Unlock()
	out.SetTimeout(cached)
	l.inodes[in.NodeId].attributes(&out.Attr)
	return fuse.OK
}

func (l *life) SetAttr(_ <-chan struct{}, in *fuse.SetAttrIn, out *fuse.AttrOut) fuse.Status {
	if !l.change() {
		return fuse.EIO
	}
	defer l.mu.Unlock()
	f := l.inodes[in.NodeId]
	if mode, ok := in.GetMode(); ok {
		f.mode = f.mode&syscall.S_IFMT | mode
	}
	if size, ok := in.GetSize(); ok {
		f.resize(int(size))
	}
	if modified, ok := in.GetMTime(); ok {
		f.modified = modified
	}
	out.SetTimeout(cached)
	f.attributes(&out.Attr)
	return fuse.OK
}

// make links a new inode into a directory.
func (l *life) make(dir uint64, name string, f *inode, out *fuse.EntryOut) fuse.Status {
	d := l.inodes[dir]
	if d.names[name] != nil {
		return fuse.Status(syscall.EEXIST)
	}
	l.last++
	f.id, f.modified = l.last, time.Now()
	(&change{edits: []edit{{d, name, f}}}).apply()
	l.tell(f, out)
	return fuse.OK
}

func (l *life) Mkdir(_ <-chan struct{}, in *fuse.MkdirIn, name string, out *fuse.EntryOut) fuse.Status {
	if !l.change() {
		return fuse.EIO
	}
	defer l.mu.Unlock()
	return l.make(in.NodeId, name, newDirectory(0, syscall.S_IFDIR|in.Mode), out)
}

func (l *life) Create(_ <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	if !l.change() {
		return fuse.EIO
	}
	defer l.mu.Unlock()
	return l.make(in.NodeId, name, &inode{mode: syscall.S_IFREG | in.Mode}, &out.EntryOut)
}

func (l *life) Unlink(_ <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	return l.remove(in.NodeId, name)
}

func (l *life) Rmdir(_ <-chan struct{}, in *fuse.InHeader, name string) fuse.Status {
	return l.remove(in.NodeId, name)
}

func (l *life) remove(dir uint64, name string) fuse.Status {
	if !l.change() {
		return fuse.EIO
	}
	defer l.mu.Unlock()
	d := l.inodes[dir]
	switch f := d.names[name]; {
	case f == nil:
		return fuse.ENOENT
	case len(f.names) > 0:
		return fuse.Status(syscall.ENOTEMPTY)
	}
	(&change{edits: []edit{{d, name, nil}}}).apply()
	return fuse.OK
}

func (l *life) Rename(_ <-chan struct{}, in *fuse.RenameIn, oldName, newName string) fuse.Status {
	const noReplace = 1
	if !l.change() {
		return fuse.EIO
	}
	defer l.mu.Unlock()
	from, to := l.inodes[in.NodeId], l.inodes[in.Newdir]
	f, there := from.names[oldName], to.names[newName]
	switch {
	case f == nil:
		return fuse.ENOENT
	case in.Flags&^noReplace != 0:
		return fuse.EINVAL
	case there != nil && in.Flags&noReplace != 0:
		return fuse.Status(syscall.EEXIST)
	case there != nil && len(there.names) > 0:
		return fuse.Status(syscall.ENOTEMPTY)
	}
	(&change{edits: []edit{{to, newName, f}, {from, oldName, nil}}}).apply()
	return fuse.OK
}

func (l *life) Link(_ <-chan struct{}, in *fuse.LinkIn, name string, out *fuse.EntryOut) fuse.Status {
	if !l.change() {
		return fuse.EIO
	}
	defer l.mu.Unlock()
	d, f := l.inodes[in.NodeId], l.inodes[in.Oldnodeid]
	switch {
	case d.names[name] != nil:
		return fuse.Status(syscall.EEXIST)
	case f.links == 0:
		return fuse.ENOENT
	}
	(&change{edits: []edit{{d, name, f}}}).apply()
	l.tell(f, out)
	return fuse.OK
}

func (l *life) Open(_ <-chan struct{}, _ *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if !l.begin() {
		return fuse.EIO
	}
	defer l.mu.Unlock()
	out.OpenFlags = fuse.FOPEN_KEEP_CACHE
	return fuse.OK
}

func (l *life) Read(_ <-chan struct{}, in *fuse.ReadIn, into []byte) (fuse.ReadResult, fuse.Status) {
	if !l.begin() {
		return nil, fuse.EIO
	}
	defer l.mu.Unlock()
	data := l.inodes[in.NodeId].data
	n := copy(into, data[min(int(in.Offset), len(data)):])
	return fuse.ReadResultData(into[:n]), fuse.OK
}

func (l *life) Write(_ <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	if !l.change() {
		return 0, fuse.EIO
	}
	defer l.mu.Unlock()
	l.inodes[in.NodeId].write(data, int(in.Offset))
	return uint32(len(data)), fuse.OK
}

// Fallocate accepts preallocation with FALLOC_FL_KEEP_SIZE as a no-op.
func (l *life) Fallocate(_ <-chan struct{}, in *fuse.FallocateIn) fuse.Status {
	const keepSize = 1
	if in.Mode != keepSize {
		return fuse.Status(syscall.EOPNOTSUPP)
	}
	return fuse.OK
}

func (l *life) Fsync(_ <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	if !l.change() {
		return fuse.EIO
	}
	defer l.mu.Unlock()
	l.inodes[in.NodeId].sync()
	return fuse.OK
}

func (l *life) FsyncDir(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return l.Fsync(cancel, in)
}

// Flush is called when a file is closed. It syncs nothing.
func (l *life) Flush(<-chan struct{}, *fuse.FlushIn) fuse.Status { return fuse.OK }

func (l *life) OpenDir(_ <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	if !l.begin() {
		return fuse.EIO
	}
	defer l.mu.Unlock()
	names := l.inodes[in.NodeId].names
	var list []fuse.DirEntry
	for _, name := range slices.Sorted(maps.Keys(names)) {
		list = append(list, fuse.DirEntry{Name: name, Mode: names[name].mode, Ino: names[name].id, Off: uint64(len(list) + 1)})
	}
	l.last++
	l.lists[l.last] = list
	out.Fh = l.last
	return fuse.OK
}

func (l *life) ReadDir(_ <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	if !l.begin() {
		return fuse.EIO
	}
	defer l.mu.Unlock()
	for _, e := range l.lists[in.Fh][in.Offset:] {
		if !out.AddDirEntry(e) {
			break
		}
	}
	return fuse.OK
}

func (l *life) ReleaseDir(in *fuse.ReleaseIn) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.lists, in.Fh)
}

// StatFs reports enough free space for any test.
func (l *life) StatFs(_ <-chan struct{}, _ *fuse.InHeader, out *fuse.StatfsOut) fuse.Status {
	const blocks = 100 << 30 / blockBytes
	*out = fuse.StatfsOut{Blocks: blocks, Bfree: blocks, Bavail: blocks, Files: blocks, Ffree: blocks, Bsize: blockBytes, Frsize: blockBytes, NameLen: 255}
	return fuse.OK
}
