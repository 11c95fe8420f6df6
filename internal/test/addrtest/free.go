package addrtest

import (
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"testing"
)

// Ports come from [portMin, portMax), below the ephemeral port range of Linux and other systems.
// Otherwise an outgoing connection could take the port of a temporarily stopped node.
const portMin, portMax = 10_000, 32_000

// taken counts the ports that this process has tried. Other test processes start at other ports.
var taken atomic.Uint32

// Free returns an unused loopback address, a different one on each call.
func Free(t testing.TB) string {
	t.Helper()
	for range portMax - portMin {
		n := (uint32(os.Getpid())*997 + taken.Add(1)) % (portMax - portMin)
		ln, err := net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(portMin+int(n))))
		if err != nil {
			continue
		}
		if err := ln.Close(); err != nil {
			t.Fatal(err)
		}
		return ln.Addr().String()
	}
	t.Fatalf("no free port between %d and %d", portMin, portMax-1)
	return ""
}

// FreeN returns n addresses from Free.
func FreeN(t testing.TB, n int) []string {
	t.Helper()
	addrs := make([]string, n)
	for i := range addrs {
		addrs[i] = Free(t)
	}
	return addrs
}
