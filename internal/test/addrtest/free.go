package addrtest

import (
	"net"
	"os"
	"strconv"
	"sync/atomic"
	"testing"
)

// Ports are taken from [portMin, portMax), below those that Linux and others give to outgoing
// connections: one of these could have the port of a node that is stopped for a while.
const portMin, portMax = 10_000, 32_000

// taken counts the ports that this process has tried. Other test processes begin elsewhere.
var taken atomic.Uint32

// Free returns a loopback address on which nobody listens, another one each time.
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
	t.Fatalf("no port from %d to %d is free", portMin, portMax-1)
	return ""
}

// FreeN returns n such addresses.
func FreeN(t testing.TB, n int) []string {
	t.Helper()
	addrs := make([]string, n)
	for i := range addrs {
		addrs[i] = Free(t)
	}
	return addrs
}
