package addrtest

import (
	"context"
	"net"
	"os"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"
)

// OtherUser is the id of a user who is neither root nor the test's own.
const OtherUser = 65534

// AsOtherUser calls fn on a thread whose new sockets belong to OtherUser. It skips the test unless that runs as root.
func AsOtherUser(t testing.TB, fn func()) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("only root can act as another user")
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	_ = unix.Setfsuid(OtherUser) // it reports no failure, so the next call checks the result
	defer func() { _ = unix.Setfsuid(0) }()
	if uid, _ := unix.SetfsuidRetUid(OtherUser); uid != OtherUser {
		t.Skip("this root cannot act as another user")
	}
	fn()
}

// DialAsOtherUser returns a dial function for IP addresses, whose connections belong to OtherUser.
func DialAsOtherUser(t testing.TB) func(ctx context.Context, network, addr string) (net.Conn, error) {
	t.Helper()
	AsOtherUser(t, func() {}) // skips on the test's goroutine
	return func(ctx context.Context, network, addr string) (c net.Conn, err error) {
		AsOtherUser(t, func() { c, err = new(net.Dialer).DialContext(ctx, network, addr) })
		return c, err
	}
}
