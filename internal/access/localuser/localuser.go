package localuser

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
)

// ErrRefused is matched by every error of Check and CheckConn.
var ErrRefused = errors.New("without authentication, a loopback port admits only root and the user who runs the server; " +
	"enable authentication, or admit everyone with --no-authentication (leat.WithKafkaNoAuthentication)")

// IsLoopback reports whether addr is a TCP address on loopback. A wildcard address is not.
func IsLoopback(addr net.Addr) bool {
	tcp, ok := addr.(*net.TCPAddr)
	return ok && tcp.IP.IsLoopback()
}

// CheckConn is Check for a connection. It admits a connection that is not on loopback, or is in memory.
func CheckConn(c net.Conn) error { return refusal(Stranger(c)) }

// Stranger is CheckConn for a port with other remedies than those of ErrRefused. Its error only says who is at the other end.
func Stranger(c net.Conn) error {
	_, inMemory := c.(interface{ InProcess() })
	if inMemory || !IsLoopback(c.LocalAddr()) {
		return nil
	}
	return strangerAt(c.LocalAddr().String(), c.RemoteAddr().String())
}

// Check returns an error unless root or this process's user holds the remote end of a TCP connection on loopback.
// Both addresses have the form ip:port. A connection whose remote end is already closed has no user, and its
// error also matches net.ErrClosed.
func Check(local, remote string) error { return refusal(strangerAt(local, remote)) }

func strangerAt(local, remote string) error {
	uid, err := userAt(remote, local)
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		return nil
	case err != nil:
		return fmt.Errorf("the user at %s is unknown (%w)", remote, err)
	case uid != 0 && uid != uint32(os.Geteuid()):
		return fmt.Errorf("%s belongs to the user with id %d", remote, uid)
	}
	return nil
}

func refusal(stranger error) error {
	if stranger == nil {
		return nil
	}
	return fmt.Errorf("%w: %w", stranger, ErrRefused)
}

type waiver struct{}

// Waive marks the context of an HTTP request whose server has decided by itself to admit the visitor.
func Waive(ctx context.Context) context.Context { return context.WithValue(ctx, waiver{}, true) }

// IsWaived reports whether ctx derives from a result of Waive.
func IsWaived(ctx context.Context) bool { return ctx.Value(waiver{}) != nil }
