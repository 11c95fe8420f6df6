package addrtest

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFree(t *testing.T) {
	seen := make(map[string]bool)
	for range 100 {
		addr := Free(t)
		require.False(t, seen[addr], addr)
		seen[addr] = true
		ln, err := net.Listen("tcp", addr)
		require.NoError(t, err)
		defer ln.Close()
	}
}
