package multiraft

import (
	"errors"
	"net"
	"os"
	"sync/atomic"
	"time"
)

// progressConn is a connection whose deadlines measure the lack of progress, so that a frame of any size crosses a thin
// link. It lies below TLS, which cannot continue after a timeout. One goroutine may read and one may write at a time.
type progressConn struct {
	net.Conn
	// readWait is how long a read waits for a byte. If it is 0, the connection's own deadline applies.
	readWait time.Duration
	// writeWait is the period in which a write must pass on a byte.
	writeWait time.Duration
	// reads is incremented before and after each read.
	reads atomic.Uint64
}

func (p *progressConn) Read(b []byte) (int, error) {
	if p.readWait > 0 {
		if err := p.SetReadDeadline(time.Now().Add(p.readWait)); err != nil {
			return 0, err
		}
	}
	p.reads.Add(1)
	defer p.reads.Add(1)
	return p.Conn.Read(b)
}

func (p *progressConn) Write(b []byte) (int, error) {
	n, err := p.writeBuffers(&net.Buffers{b})
	return int(n), err
}

// writeBuffers consumes bufs, with vectored writes if the connection supports them.
//
// Linux wakes a writer only when a third of the socket's buffer is free. If a write finds the buffer full, only the
// next attempt therefore shows whether the link has moved any bytes.
func (p *progressConn) writeBuffers(bufs *net.Buffers) (total int64, _ error) {
	for retry := false; ; retry = true {
		if err := p.SetWriteDeadline(time.Now().Add(p.writeWait)); err != nil {
			return total, err
		}
		n, err := bufs.WriteTo(p.Conn)
		total += n
		if n == 0 && retry || !errors.Is(err, os.ErrDeadlineExceeded) {
			return total, err
		}
	}
}
