//go:build linux

package power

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
var ErrNoFUSE = errors.New("power: requires /dev/fuse and permission to mount (run as root)")

// Program is a process that uses a Disk. *procs.Proc implements it.
type Program interface {
	// Kill terminates the process immediately.
	Kill() error
	// Wait waits for the process to exit.
	Wait(context.Context) error
}

// Disk simulates one machine's disk, mounted on a directory. It is not safe for concurrent use.
type Disk struct {
	ctx     context.Context
	dir     string
	rng     *rand.Rand
	session *session
}

// session is the disk's state from one power-on to the next power loss.
type session struct {
	fuse.RawFileSystem // default implementation of unused operations
	server             *fuse.Server
	serving            sync.WaitGroup

	// off is closed at power loss. Requests then block without taking effect.
	off chan struct{}
	// released is canceled when the process can no longer observe responses.
	released context.Context
	release  context.CancelFunc

	mu          sync.Mutex
	inodes      map[uint64]*inode // inodes known to the kernel
	lookups     map[uint64]uint64 // FUSE lookup count by inode
	listings    map[uint64][]fuse.DirEntry
	last        uint64 // last allocated inode or directory handle ID
	changesLeft int    // changes until power loss; negative for never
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
	s := &session{
		RawFileSystem: fuse.NewDefaultRawFileSystem(), off: make(chan struct{}), changesLeft: -1,
		inodes: map[uint64]*inode{root.id: root}, lookups: make(map[uint64]uint64), listings: make(map[uint64][]fuse.DirEntry), last: 1 << 32,
	}
	s.released, s.release = context.WithCancel(d.ctx)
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
		return fmt.Errorf("power: mount on %s: %w", d.dir, err)
	}
	// The kernel's cache never goes stale, because all changes go through the kernel.
	s.server, err = fuse.NewServer(s, fmt.Sprintf("/dev/fd/%d", fd), &fuse.MountOptions{DisableXAttrs: true, DisableReadDirPlus: true, ExplicitDataCacheControl: true})
	if err != nil {
		return fmt.Errorf("power: serve %s: %w", d.dir, errors.Join(err, syscall.Unmount(d.dir, syscall.MNT_DETACH)))
	}
	s.serving.Go(s.server.Serve)
	d.session = s
	return d.disablePolling()
}

// disablePolling makes go-fuse tell the kernel that its files cannot be polled. The Go runtime polls
// every file it opens, possibly on its last P, which would deadlock a process that also serves the
// file.
func (d *Disk) disablePolling() error {
	fd, err := unix.Open(filepath.Join(d.dir, ".go-fuse-epoll-hack"), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("power: %s: %w", d.dir, err)
	}
	_, err = unix.Poll([]unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}, 0)
	return errors.Join(err, unix.Close(fd))
}

// CutAfter schedules a power loss after the given number of further changes, including fsyncs.
// Later requests block. The returned channel is closed at the power loss.
func (d *Disk) CutAfter(changes int) <-chan struct{} {
	d.session.mu.Lock()
	defer d.session.mu.Unlock()
	d.session.changesLeft = changes
	return d.session.off
}

// Lose simulates a power loss. It blocks further changes, kills p, and remounts the disk with all
// synced data and a random unsyncedPercent (0 to 100) of the unsynced data. 100 simulates a killed
// process on a machine that stays up.
func (d *Disk) Lose(ctx context.Context, p Program, unsyncedPercent int) error {
	s := d.session
	s.cut()
	if err := p.Kill(); err != nil {
		return err
	}
	s.release()
	if _ = p.Wait(ctx); ctx.Err() != nil { // the error only reports the kill
		return ctx.Err()
	}
	if err := d.unmount(); err != nil {
		return err
	}
	loss := &loss{rng: d.rng, percent: unsyncedPercent, survivors: make(map[*inode]*inode), kept: make(map[*change]bool)}
	return d.mount(loss.copy(s.inodes[fuse.FUSE_ROOT_ID]))
}

// Close unmounts the disk. No file may be open on it.
func (d *Disk) Close() error { return d.unmount() }

func (d *Disk) unmount() error {
	if err := syscall.Unmount(d.dir, 0); err != nil {
		return fmt.Errorf("power: unmount %s: %w", d.dir, err)
	}
	d.session.serving.Wait()
	d.session.release()
	return nil
}

// cut turns the power off if it is on.
func (s *session) cut() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.cutLocked()
}

func (s *session) cutLocked() {
	select {
	case <-s.off:
	default:
		close(s.off)
	}
}

// begin locks s and returns true. After a power loss it blocks until s.released is done and returns
// false with s unlocked.
func (s *session) begin() bool {
	s.mu.Lock()
	return s.isOn()
}

// beginChange is like begin for a request that modifies the disk.
func (s *session) beginChange() bool {
	s.mu.Lock()
	switch {
	case s.changesLeft == 0:
		s.cutLocked()
	case s.changesLeft > 0:
		s.changesLeft--
	}
	return s.isOn()
}

// isOn reports whether the power is on. If it is off, isOn unlocks s and blocks until s.released is
// done.
func (s *session) isOn() bool {
	select {
	case <-s.off:
		s.mu.Unlock()
		<-s.released.Done()
		return false
	default:
		return true
	}
}
