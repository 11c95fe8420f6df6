package clientauth

import (
	"errors"
	"net"
	"sync"
	"sync/atomic"
)

// sharedSocket lets successive servers use one net.Listener without releasing its address. Connections that
// arrive while no server is running wait for the next server.
type sharedSocket struct {
	ln       net.Listener
	accepted chan accepted // unbuffered, never closed
	closed   chan struct{} // closed by Close
	wg       sync.WaitGroup
	start    sync.Once // accepting begins with a server's first Accept, so that its options are known to be valid
	// Close closes the underlying listener and waits for the goroutine. It is idempotent.
	Close func() error
}

type accepted struct {
	conn net.Conn
	err  error
}

// shareSocket takes ownership of ln. The caller must call Close.
func shareSocket(ln net.Listener) *sharedSocket {
	l := &sharedSocket{ln: ln, accepted: make(chan accepted), closed: make(chan struct{})}
	l.Close = sync.OnceValue(l.close)
	return l
}

func (l *sharedSocket) accept() {
	for {
		conn, err := l.ln.Accept()
		select {
		case l.accepted <- accepted{conn, err}:
		case <-l.closed:
			if err == nil {
				_ = conn.Close() // no server has seen it
			}
			return
		}
	}
}

// Next returns a listener for one server. Closing it closes l, unless another server follows.
func (l *sharedSocket) Next() *serverListener {
	return &serverListener{parent: l, closed: make(chan struct{})}
}

func (l *sharedSocket) close() error {
	l.start.Do(func() {})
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
	parent   *sharedSocket
	once     sync.Once
	followed atomic.Bool   // another server takes over the socket
	closed   chan struct{} // closed by Close
}

// Accept implements net.Listener.
func (t *serverListener) Accept() (net.Conn, error) {
	t.parent.start.Do(func() { t.parent.wg.Go(t.parent.accept) })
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
	if !t.followed.Load() {
		_ = t.parent.Close() // the owner of the socket gets the error
	}
	return nil
}

// Addr implements net.Listener.
func (t *serverListener) Addr() net.Addr { return t.parent.ln.Addr() }
