//go:build linux

package powertest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// ErrNoFUSE is returned by NewDisk if a FUSE file system cannot be mounted.
var ErrNoFUSE = errors.New("powertest: requires /dev/fuse and permission to mount (run as root)")

// Program is a process that uses a Disk. *procs.Proc implements it.
type Program interface {
	// Kill terminates the process immediately.
	Kill() error
	// Wait waits for the process to exit.
	Wait(context.Context) error
}

// Disk simulates one machine's disk, mounted on a directory. It is not safe for concurrent use.
type Disk struct {
	ctx  context.Context
	dir  string
	rng  *rand.Rand
	life *life
}

// life is the disk's state from one power-on to the next power loss.
type life struct {
	fuse.RawFileSystem // default implementation of unused operations
	server             *fuse.Server
	served             sync.WaitGroup

	// off is closed at power loss. Requests then block without taking effect.
	off chan struct{}
	// over is canceled when the process can no longer observe responses.
	over context.Context
	end  context.CancelFunc

	mu     sync.Mutex
	inodes map[uint64]*inode // inodes known to the kernel
	known  map[uint64]uint64 // FUSE lookup count by inode
	lists  map[uint64][]fuse.DirEntry
	last   uint64 // last allocated inode or directory handle ID
	left   int    // changes until power loss; negative for never
}

// NewDisk mounts an empty disk on an existing directory. The seed determines which unsynced data
// survives a power loss. NewDisk returns ErrNoFUSE if FUSE is unavailable. When ctx is done,
// requests blocked by a power loss fail, so that their process can exit.
func NewDisk(ctx context.Context, dir string, seed uint64) (*Disk, error) {
	d := &Disk{ctx: ctx, dir: dir, rng: rand.New(rand.NewPCG(seed, 0x706f776572))}
	return d, d.mount(newDirectory(fuse.FUSE_ROOT_ID, syscall.S_IFDIR|0o755))
}

// mount powers the disk on with the tree at root.
func (d *Disk) mount(root *inode) error {
	l := &life{
		RawFileSystem: fuse.NewDefaultRawFileSystem(), off: make(chan struct{}), left: -1,
		inodes: map[uint64]*inode{root.id: root}, known: make(map[uint64]uint64), lists: make(map[uint64][]fuse.DirEntry), last: 1 << 32,
	}
	l.over, l.end = context.WithCancel(d.ctx)
	// Open /dev/fuse here, because go-fuse would leak the descriptor to child processes.
	fd, err := syscall.Open("/dev/fuse", syscall.O_RDWR|syscall.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("%w: /dev/fuse: %w", ErrNoFUSE, err)
	}
	options := fmt.Sprintf("fd=%d,rootmode=40000,user_id=%d,group_id=%d", fd, os.Geteuid(), os.Getegid())
	if err := syscall.Mount("powertest", d.dir, "fuse.powertest", syscall.MS_NOSUID|syscall.MS_NODEV, options); err != nil {
		err = errors.Join(err, syscall.Close(fd))
		if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.ENODEV) {
			return fmt.Errorf("%w: %w", ErrNoFUSE, err)
		}
		return fmt.Errorf("powertest: mount on %s: %w", d.dir, err)
	}
	// The kernel's cache never goes stale, because all changes go through the kernel.
	l.server, err = fuse.NewServer(l, fmt.Sprintf("/dev/fd/%d", fd), &fuse.MountOptions{DisableXAttrs: true, DisableReadDirPlus: true, ExplicitDataCacheControl: true})
	if err != nil {
		return fmt.Errorf("powertest: serve %s: %w", d.dir, errors.Join(err, syscall.Unmount(d.dir, syscall.MNT_DETACH)))
	}
	l.served.Go(l.server.Serve)
	d.life = l
	return d.refusePolls()
}

// refusePolls makes go-fuse tell the kernel that its files cannot be polled. The Go runtime polls
// every file it opens, possibly on its last P, which would deadlock a process that also serves the
// file.
func (d *Disk) refusePolls() error {
	fd, err := unix.Open(filepath.Join(d.dir, ".go-fuse-epoll-hack"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("powertest: %s: %w", d.dir, err)
	}
	_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return errors.Join(err, unix.Close(fd))
}

// CutAfter schedules a power loss after the given number of further changes, including fsyncs.
// Later requests block. The returned channel is closed at the power loss.
func (d *Disk) CutAfter(changes int) <-chan struct{} {
	d.life.mu.Lock()
	defer d.life.mu.Unlock()
	d.life.left = changes
	return d.life.off
}

// Lose simulates a power loss. It blocks further changes, kills p, and remounts the disk with all
// synced data and a random unsyncedPercent (0 to 100) of the unsynced data. 100 simulates a killed
// process on a machine that stays up.
func (d *Disk) Lose(ctx context.Context, p Program, unsyncedPercent int) error {
	l := d.life
	l.cut()
	if err := p.Kill(); err != nil {
		return err
	}
	l.end()
	if _ = p.Wait(ctx); ctx.Err() != nil { // the error only reports the kill
		return ctx.Err()
	}
	if err := d.unmount(); err != nil {
		return err
	}
	loss := &loss{rng: d.rng, percent: unsyncedPercent, left: make(map[*inode]*inode), kept: make(map[*change]bool)}
	return d.mount(loss.copy(l.inodes[fuse.FUSE_ROOT_ID]))
}

// Close unmounts the disk. No file may be open on it.
func (d *Disk) Close() error { return d.unmount() }

func (d *Disk) unmount() error {
	if err := syscall.Unmount(d.dir, 0); err != nil {
		return fmt.Errorf("powertest: unmount %s: %w", d.dir, err)
	}
	d.life.served.Wait()
	d.life.end()
	return nil
}

// cut turns the power off if it is on.
func (l *life) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cutLocked()
}

func (l *life) cutLocked() {
	select {
	case <-l.off:
	default:
		close(l.off)
	}
}

// begin locks l and returns true. After a power loss it blocks until l.over is done and returns
// false with l unlocked.
func (l *life) begin() bool {
	l.mu.Lock()
	return l.isOn()
}

// change is like begin for a request that modifies the disk.
func (l *life) change() bool {
	l.mu.Lock()
	switch {
	case l.left == 0:
		l.cutLocked()
	case l.left > 0:
		l.left--
	}
	return l.isOn()
}

// isOn reports whether the power is on. If it is off, isOn unlocks l and blocks until l.over is
// done.
func (l *life) isOn() bool {
	select {
	case <-l.off:
		l.mu.Unlock()
		<-l.over.Done()
		return false
	default:
		return true
	}
}
