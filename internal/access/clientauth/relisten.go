package clientauth

import (
	"errors"
	"net"
	"sync"
)

// sharedSocket lets successive servers use one net.Listener without releasing its address. Connections that
// arrive while no server is running wait for the next server.
type sharedSocket struct {
	ln       net.Listener
	accepted chan accepted // unbuffered, never closed
	closed   chan struct{} // closed by Close
	wg       sync.WaitGroup
}

type accepted struct {
	conn net.Conn
	err  error
}

// shareSocket takes ownership of ln. The caller must call Close exactly once.
func shareSocket(ln net.Listener) *sharedSocket {
	l := &sharedSocket{ln: ln, accepted: make(chan accepted), closed: make(chan struct{})}
	l.wg.Go(func() {
		for {
			conn, err := ln.Accept()
			select {
			case l.accepted <- accepted{conn, err}:
			case <-l.closed:
				if err == nil {
					_ = conn.Close() // no server has seen it
				}
				return
			}
		}
	})
	return l
}

// Next returns a listener for one server. Closing it leaves l open.
func (l *sharedSocket) Next() net.Listener {
	return &serverListener{parent: l, closed: make(chan struct{})}
}

// Close closes the underlying listener. All servers must have stopped.
func (l *sharedSocket) Close() error {
	close(l.closed)
	err := l.ln.Close()
	l.wg.Wait()
	if errors.Is(err, net.ErrClosed) { // already reported by Accept
		return nil
	}
	return err
}

// serverListener is one server's view of a sharedSocket.
type serverListener struct {
	parent *sharedSocket
	once   sync.Once
	closed chan struct{} // closed by Close
}

// Accept implements net.Listener.
func (t *serverListener) Accept() (net.Conn, error) {
	select {
	case a := <-t.parent.accepted:
		return a.conn, a.err
	case <-t.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (t *serverListener) Close() error {
	t.once.Do(func() { close(t.closed) })
	return nil
}

// Addr implements net.Listener.
func (t *serverListener) Addr() net.Addr { return t.parent.ln.Addr() }
