package bucket

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// tempPrefix starts the names of incomplete files, which are all in the root. No object can have such a name.
	tempPrefix = "~tmp-"
	// staleAge is how long after its last write a temporary file counts as left by a crash.
	staleAge      = 24 * time.Hour
	sweepInterval = time.Hour

	copyBytes = 256 << 10
	// publishAttemptsMax bounds how often one Create restores directories that concurrent Deletes remove.
	publishAttemptsMax = 100
)

type dir struct {
	root      string
	nextSweep atomic.Int64 // Unix seconds
}

var _ Bucket = (*dir)(nil)

// Dir returns a Bucket that keeps each object in a file below path. Several processes may share it.
//
// The directory is never created: while it is missing, requests fail with ErrNoBucket. To detect an unmounted
// volume, use a subdirectory of the mount point. An object's name cannot also be a directory of other objects.
// Files whose names no object can have, such as lost+found, are ignored.
func Dir(path string) Bucket {
	// An empty path must stay missing instead of becoming the working directory.
	if abs, err := filepath.Abs(path); err == nil && path != "" {
		path = abs
	}
	return &dir{root: path}
}

func (d *dir) String() string {
	u := url.URL{Scheme: "file", Path: filepath.ToSlash(d.root)}
	if filepath.VolumeName(d.root) != "" && !strings.HasPrefix(u.Path, "/") {
		u.Path = "/" + u.Path
	}
	return u.String()
}

func (d *dir) Create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	err := d.create(ctx, name, r, size)
	if isMissing(err) {
		// Only Read reports fs.ErrNotExist.
		if rootErr := d.checkRoot(); rootErr != nil {
			err = rootErr
		} else {
			err = errors.New(err.Error())
		}
	}
	return RequestError(d, "create", name, err)
}

func (d *dir) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	r, err := d.read(ctx, name, offset, length)
	return r, RequestError(d, "read", name, err)
}

func (d *dir) List(ctx context.Context, prefix string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		err := d.begin(ctx, prefix, CheckPrefix(prefix))
		if err == nil {
			var more bool
			more, err = d.walk(ctx, prefix, yield)
			if err == nil && more {
				err = d.checkRoot() // walk skips the directories that vanished, which may be all of them
			}
		}
		if err != nil {
			yield("", RequestError(d, "list", prefix, err))
		}
	}
}

func (d *dir) Delete(ctx context.Context, name string) error {
	return RequestError(d, "delete", name, d.delete(ctx, name))
}

// begin returns the reason not to start a request, if there is one. invalid is the result of checking its arguments.
func (d *dir) begin(ctx context.Context, name string, invalid error) error {
	switch {
	case invalid != nil:
		return invalid
	case name != "" && !filepath.IsLocal(filepath.FromSlash(name)):
		return fmt.Errorf("%w: the operating system reserves the name", fs.ErrInvalid)
	case ctx.Err() != nil:
		return ctx.Err()
	}
	return d.checkRoot()
}

func (d *dir) checkRoot() error {
	info, err := os.Stat(d.root)
	if isMissing(err) || err == nil && !info.IsDir() {
		return fmt.Errorf("%w: create the directory, or mount its volume", ErrNoBucket)
	}
	return err
}

func (d *dir) path(name string) string { return filepath.Join(d.root, filepath.FromSlash(name)) }

func (d *dir) create(ctx context.Context, name string, r io.ReaderAt, size int64) error {
	if err := d.begin(ctx, name, CheckCreate(name, size)); err != nil {
		return err
	}
	d.sweep()
	temp, err := os.CreateTemp(d.root, tempPrefix)
	if err != nil {
		return err
	}
	defer os.Remove(temp.Name())
	if err := errors.Join(fill(ctx, temp, r, size), temp.Close()); err != nil {
		return err
	}
	taken := d.publish(temp.Name(), name)
	if taken != nil && taken != fs.ErrExist {
		return taken
	}
	// A caller that finds its own bytes under a taken name relies on them, so they must be durable too, although
	// their writer may have crashed before this step. Likewise, another Create may have added any of the parents.
	if err := d.syncParents(name); err != nil {
		return err
	}
	return taken
}

// fill copies the source to f and makes it durable.
func fill(ctx context.Context, f *os.File, r io.ReaderAt, size int64) error {
	buf := make([]byte, min(size, copyBytes))
	for offset := int64(0); offset < size && ctx.Err() == nil; offset += int64(len(buf)) {
		buf = buf[:min(size-offset, copyBytes)]
		if err := ReadSource(r, buf, offset); err != nil {
			return err
		}
		if _, err := f.Write(buf); err != nil {
			return err
		}
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	return f.Sync()
}

// publish gives a complete file the object's name. It returns fs.ErrExist itself if an object has the name.
func (d *dir) publish(temp, name string) (err error) {
	for range publishAttemptsMax {
		// A Delete can remove an empty parent between these two steps.
		if err = d.createParents(name); err == nil {
			err = renameNoReplace(temp, d.path(name))
		}
		if !errors.Is(err, fs.ErrNotExist) {
			break
		}
	}
	if !errors.Is(err, fs.ErrExist) {
		return err
	}
	if info, err := os.Stat(d.path(name)); err == nil && info.IsDir() {
		return errors.New("a directory has the name")
	}
	return fs.ErrExist
}

// createParents differs from os.MkdirAll in that it never creates the root.
func (d *dir) createParents(name string) error {
	for i, c := range name {
		if c != '/' {
			continue
		}
		if err := os.Mkdir(d.path(name[:i]), 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

// link is the portable way to name a file without replacing another.
func link(from, to string) error {
	err := os.Link(from, to)
	if errors.Is(err, errors.ErrUnsupported) || errors.Is(err, syscall.EPERM) {
		return fmt.Errorf("the file system does not support hard links, which atomic creation needs: %v", err)
	}
	return err
}

// syncParents makes the directories from an object's up to the root durable.
func (d *dir) syncParents(name string) error {
	for name != "." {
		name = path.Dir(name)
		// A parent is missing if the object was deleted meanwhile.
		if err := syncDir(d.path(name)); err != nil && !isMissing(err) {
			return err
		}
	}
	return d.checkRoot()
}

func syncDir(path string) error {
	if runtime.GOOS == "windows" { // cannot sync a directory
		return nil
	}
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	// Some network file systems reject the call, because their directory operations are synchronous.
	if err := f.Sync(); !errors.Is(err, syscall.EINVAL) && !errors.Is(err, errors.ErrUnsupported) {
		return err
	}
	return nil
}

// sweep removes stale temporary files. A failure only costs space until the next sweep.
func (d *dir) sweep() {
	now, next := time.Now(), d.nextSweep.Load()
	if now.Unix() < next || !d.nextSweep.CompareAndSwap(next, now.Add(sweepInterval).Unix()) {
		return
	}
	entries, _ := os.ReadDir(d.root)
	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), tempPrefix) {
			continue
		}
		if info, err := e.Info(); err == nil && now.Sub(info.ModTime()) > staleAge {
			_ = os.Remove(d.path(e.Name()))
		}
	}
}

func (d *dir) read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	if err := d.begin(ctx, name, CheckRead(name, offset, length)); err != nil {
		return nil, err
	}
	f, err := os.Open(d.path(name))
	if isMissing(err) {
		if err = d.checkRoot(); err == nil {
			err = fs.ErrNotExist
		}
	}
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && info.IsDir() {
		err = fs.ErrNotExist
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	ReportAge(ctx, info.ModTime(), d.now)
	return &fileRange{ctx: ctx, dir: d, name: name, file: f, offset: offset, left: Clip(info.Size(), offset, length)}, nil
}

// now reads the clock of the file system, which may be a server's.
func (d *dir) now() (time.Time, error) {
	temp, err := os.CreateTemp(d.root, tempPrefix)
	if err != nil {
		return time.Time{}, err
	}
	info, err := temp.Stat()
	if err := errors.Join(err, temp.Close(), os.Remove(temp.Name())); err != nil {
		return time.Time{}, err
	}
	return info.ModTime(), nil
}

// walk yields the objects below a prefix. It reports whether yield wants more.
func (d *dir) walk(ctx context.Context, prefix string, yield func(string, error) bool) (more bool, err error) {
	names, err := d.children(prefix)
	if err != nil {
		return false, err
	}
	for _, name := range names {
		if err := ctx.Err(); err != nil {
			return false, err
		}
		if strings.HasSuffix(name, "/") {
			more, err = d.walk(ctx, name, yield)
		} else {
			more = yield(name, nil)
		}
		if !more {
			return false, err
		}
	}
	return true, nil
}

// children returns the objects and prefixes directly below a prefix. The slash of a prefix takes part in the
// order: "a.b" precedes "a/b".
func (d *dir) children(prefix string) ([]string, error) {
	entries, err := os.ReadDir(d.path(prefix))
	if err != nil && !isMissing(err) {
		return nil, err
	}
	var names []string
	for _, e := range entries {
		name, mode := prefix+e.Name(), e.Type()
		if CheckName(name) != nil {
			continue
		}
		if mode&fs.ModeSymlink != 0 { // Read follows links, so List must too
			info, err := os.Stat(d.path(name))
			if err != nil {
				return nil, fmt.Errorf("broken symbolic link: %v", err)
			}
			mode = info.Mode()
		}
		if mode.IsDir() {
			names = append(names, name+"/")
		} else if mode.IsRegular() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names, nil
}

func (d *dir) delete(ctx context.Context, name string) error {
	if err := d.begin(ctx, name, CheckName(name)); err != nil {
		return err
	}
	if info, err := os.Stat(d.path(name)); err == nil && info.IsDir() {
		return nil
	}
	if err := os.Remove(d.path(name)); err != nil && !isMissing(err) {
		return err
	}
	// Rmdir fails atomically unless the directory is empty, so it cannot remove a concurrently created object.
	for parent := path.Dir(name); parent != "." && syscall.Rmdir(d.path(parent)) == nil; {
		parent = path.Dir(parent)
	}
	return d.syncParents(name)
}

func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// fileRange is the body that dir.Read returns.
type fileRange struct {
	ctx          context.Context
	dir          *dir
	name         string
	file         *os.File
	offset, left int64
}

func (r *fileRange) Read(p []byte) (n int, err error) {
	if r.left == 0 {
		return 0, io.EOF
	}
	if err = r.ctx.Err(); err == nil {
		n, err = r.file.ReadAt(p[:min(int64(len(p)), r.left)], r.offset)
		r.offset, r.left = r.offset+int64(n), r.left-int64(n)
	}
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, RequestError(r.dir, "read", r.name, err)
}

func (r *fileRange) Close() error { return RequestError(r.dir, "read", r.name, r.file.Close()) }
