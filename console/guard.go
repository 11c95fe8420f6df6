package console

import (
	"net"
	"net/http"
	"strings"
)

const needsAuthentication = "The Log requires authentication, and this console has none. Use console.Login, or start \"leat serve\" with " +
	"--console-password-file, or with --console-login and flags such as --admin."

// isExpectedHost prevents DNS rebinding: on a loopback address, any name but localhost may be that of another site.
func isExpectedHost(r *http.Request) bool {
	at, ok := r.Context().Value(http.LocalAddrContextKey).(*net.TCPAddr)
	if !ok || !at.IP.IsLoopback() {
		return true
	}
	host := r.Host
	if h, _, err := net.SplitHostPort(host); err == nil {
		host = h
	}
	return strings.EqualFold(host, "localhost") || net.ParseIP(strings.Trim(host, "[]")) != nil
}

// lacksAuthentication reports whether the Log requires authentication that r has not passed. The channel is closed when the
// result may have changed.
func (c *Console) lacksAuthentication(r *http.Request) (lacks bool, changed <-chan struct{}) {
	switch {
	case c.log == nil, c.logins != nil, c.waived:
		return false, nil
	case r.TLS != nil && len(r.TLS.VerifiedChains) > 0: // the program's own mTLS
		return c.log.InheritsAuthentication()
	}
	return c.log.RequiresAuthentication()
}

// awaitRequirement blocks until r ends, or the Log begins to require authentication that r lacks.
func (c *Console) awaitRequirement(r *http.Request, changed <-chan struct{}) {
	for lacks := false; !lacks; {
		select {
		case <-changed:
			lacks, changed = c.lacksAuthentication(r)
		case <-r.Context().Done():
			return
		}
	}
}
