package serve

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"syscall"
	"time"
)

const (
	addressPollInterval = 10 * time.Millisecond
	// errWindowsAddrInUse is WSAEADDRINUSE, which does not match syscall.EADDRINUSE.
	errWindowsAddrInUse = syscall.Errno(10048)
)

// awaitAddresses waits for the addresses that serve binds before it opens the Log, because the process that has the
// directory usually has them too. It returns false if ctx has ended.
func (c *Config) awaitAddresses(ctx context.Context, clustered bool, logger *slog.Logger) bool {
	addrs := []string{c.probes, c.metrics}
	if !clustered { // a node binds its listeners with the directory locked
		addrs = append(addrs, c.listen)
		for _, l := range c.extra {
			addrs = append(addrs, l.listen)
		}
	}
	for _, addr := range addrs {
		for first := true; addr != "" && isInUse(addr); first = false {
			if first {
				logger.Warn("waiting for an address that is in use", "address", addr)
			}
			select {
			case <-ctx.Done():
				return false
			case <-time.After(addressPollInterval):
			}
		}
	}
	return true
}

// isInUse reports whether another socket has an address. The later bind reports any other error.
func isInUse(addr string) bool {
	ln, err := net.Listen("tcp", addr)
	if err == nil {
		err = ln.Close()
	}
	return errors.Is(err, syscall.EADDRINUSE) || errors.Is(err, errWindowsAddrInUse)
}
