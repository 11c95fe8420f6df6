package kafka

import (
	"errors"
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// readBufferBytes is the size of the read buffer. Larger requests are read directly into their
// frame.
const readBufferBytes = 4 << 10

// reader reads a connection's requests. It holds a buffer only while a request is arriving, because
// there may be many connections and most are idle.
type reader struct {
	net  net.Conn
	raw  syscall.RawConn // nil if waiting requires a buffer
	pool *sync.Pool      // of *[readBufferBytes]byte
	buf  *[readBufferBytes]byte
	r, w int // buf[r:w] is unread
}

// newReader returns a reader for c. A TLS connection cannot be read through its raw socket.
func newReader(c net.Conn, pool *sync.Pool) *reader {
	r := &reader{net: c, pool: pool}
	if s, ok := c.(syscall.Conn); ok && canWait {
		if raw, err := s.SyscallConn(); err == nil {
			r.raw = raw
		}
	}
	return r
}

// unread returns the number of bytes in the buffer.
func (r *reader) unread() int { return r.w - r.r }

// wait blocks until there is data to read.
func (r *reader) wait() (err error) {
	if r.unread() > 0 {
		return nil
	}
	if r.raw == nil {
		return r.fill()
	}
	r.release()
	var n int
	waitErr := r.raw.Read(func(fd uintptr) bool {
		buf := r.pool.Get().(*[readBufferBytes]byte)
		var again bool
		n, again, err = readNow(fd, buf[:])
		if again || n <= 0 {
			r.pool.Put(buf)
			return !again
		}
		r.buf, r.r, r.w = buf, 0, n
		return true
	})
	switch {
	case waitErr != nil:
		return waitErr
	case err != nil:
		return &net.OpError{Op: "read", Net: "tcp", Addr: r.net.RemoteAddr(), Err: err}
	case n == 0:
		return io.EOF
	}
	return nil
}

// fill reads into the empty buffer.
func (r *reader) fill() error {
	if r.buf == nil {
		r.buf = r.pool.Get().(*[readBufferBytes]byte)
	}
	n, err := r.net.Read(r.buf[:])
	r.r, r.w = 0, max(n, 0)
	if n > 0 {
		return nil
	}
	if err == nil {
		err = io.ErrNoProgress
	}
	return err
}

// full fills p.
func (r *reader) full(p []byte) error {
	_, err := r.atLeast(p, len(p))
	return err
}

// atLeast reads at least least bytes into p, and returns their number. Small reads go through the buffer.
func (r *reader) atLeast(p []byte, least int) (read int, err error) {
	for {
		if r.buf != nil {
			n := copy(p[read:], r.buf[r.r:r.w])
			r.r, read = r.r+n, read+n
		}
		switch {
		case read >= least:
			return read, nil
		case len(p)-read >= readBufferBytes:
			n, err := io.ReadAtLeast(r.net, p[read:], least-read)
			return read + n, err
		}
		if err := r.fill(); err != nil {
			return read, err
		}
	}
}

// staysOpen reads ahead until the deadline and reports whether the connection is still open. It
// returns false if pipelined requests fill the buffer, because they may hide the EOF.
func (r *reader) staysOpen(deadline time.Time) bool {
	if r.net.SetReadDeadline(deadline) != nil {
		return false
	}
	if r.buf == nil {
		r.buf = r.pool.Get().(*[readBufferBytes]byte)
	}
	defer r.release()
	r.r, r.w = 0, copy(r.buf[:], r.buf[r.r:r.w])
	for r.w < readBufferBytes {
		n, err := r.net.Read(r.buf[r.w:])
		r.w += max(n, 0)
		if err != nil {
			return errors.Is(err, os.ErrDeadlineExceeded)
		}
	}
	return false
}

// release returns the buffer to the pool if it is empty.
func (r *reader) release() {
	if r.buf != nil && r.r == r.w {
		r.pool.Put(r.buf)
		r.buf, r.r, r.w = nil, 0, 0
	}
}

// close returns the buffer to the pool, discarding unread bytes.
func (r *reader) close() {
	r.r = r.w
	r.release()
}
