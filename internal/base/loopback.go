package base

import (
	"net"
	"strings"
)

// IsLoopback reports whether addr is host:port with a loopback host. The only name that counts is localhost,
// because other names may later resolve differently.
func IsLoopback(addr string) bool {
	host, _, _ := net.SplitHostPort(addr) // an invalid address has no host
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}
