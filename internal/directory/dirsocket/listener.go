package dirsocket

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"sync"
)

type listener struct {
	*net.UnixListener
	path string
	file fs.FileInfo

	closing  sync.Once
	closeErr error
}

// Listen creates a socket in dir, in place of one that a crash has left. The caller must hold the directory's lock until
// it has closed the listener. Close removes the socket, and is idempotent.
func Listen(dir string, name Name) (net.Listener, error) {
	path, err := filepath.Abs(filepath.Join(dir, Dir, string(name)))
	if err != nil {
		return nil, err
	}
	l := &listener{path: path}
	if err := l.bind(); err != nil {
		if l.UnixListener != nil {
			err = errors.Join(err, l.Close())
		}
		return nil, fmt.Errorf("creating the socket %s: %w", path, err)
	}
	return l, nil
}

// Addr returns the socket's full path.
func (l *listener) Addr() net.Addr { return &net.UnixAddr{Net: "unix", Name: l.path} }

// Close implements net.Listener.
func (l *listener) Close() error {
	l.closing.Do(func() {
		// If the directory was replaced, the path may name another Log's socket.
		if now, err := os.Lstat(l.path); err == nil && os.SameFile(l.file, now) {
			l.closeErr = os.Remove(l.path)
			_ = os.Remove(filepath.Dir(l.path)) // it stays while it has other files
		}
		l.closeErr = errors.Join(l.closeErr, l.UnixListener.Close())
	})
	return l.closeErr
}

func (l *listener) bind() error {
	if err := makePrivateDir(filepath.Dir(l.path)); err != nil {
		return err
	}
	if err := os.Remove(l.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return withShortPath(l.path, func(short string) (err error) {
		l.UnixListener, err = net.ListenUnix("unix", &net.UnixAddr{Net: "unix", Name: short})
		if err != nil {
			return err
		}
		l.SetUnlinkOnClose(false) // by then, short may name another file
		l.file, err = os.Lstat(l.path)
		if err != nil {
			return err
		}
		return os.Chmod(l.path, 0o600)
	})
}

// makePrivateDir also restricts an existing directory, whose mode a copy or a volume manager may have widened.
func makePrivateDir(dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	info, err := os.Lstat(dir)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		return fmt.Errorf("%s is a file or a link, and must be a directory", dir)
	}
	return restrict(dir)
}
