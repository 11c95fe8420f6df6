package serve

import (
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
)

// Listen binds addr, the value of flag, if resolve accepts it.
func (t *TLS) Listen(flag, addr string, insecure bool) (net.Listener, error) {
	at, err := t.resolve(flag, addr, insecure)
	if err != nil {
		return nil, err
	}
	return bind(flag, at)
}

// resolve resolves addr, the value of flag. Without TLS, addr must be a loopback address unless
// insecure is set.
func (t *TLS) resolve(flag, addr string, insecure bool) (*net.TCPAddr, error) {
	at, err := net.ResolveTCPAddr("tcp", addr)
	if _, ok := errors.AsType[*net.AddrError](err); ok {
		return nil, cli.Usagef("%s %q must have the form host:port: %w", flag, addr, err)
	} else if err != nil {
		return nil, cli.Hintf(fmt.Errorf("%s %s: %w", flag, addr, err), "choose another address with %s", flag)
	}
	if !t.isSet() && !insecure && !at.IP.IsLoopback() {
		err := cli.Usagef("%s %s: address is not loopback, and TLS is not enabled", flag, addr)
		return nil, cli.Hintf(err, "set %s, or --insecure to allow plaintext connections from any host", t.flags())
	}
	return at, nil
}

// bind listens on the address that flag has set.
func bind(flag string, at *net.TCPAddr) (net.Listener, error) {
	ln, err := net.Listen("tcp", at.String())
	if err != nil {
		return nil, cli.Hintf(fmt.Errorf("%s %s: %w", flag, at, err), "choose another address with %s", flag)
	}
	return ln, nil
}

// closeGrace is how long in-flight HTTP responses may take during shutdown.
const closeGrace = 2 * time.Second
