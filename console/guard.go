package console

import (
	"errors"
	"net"
	"net/http"
	"strings"

	"github.com/leatlog/leat/internal/access/localuser"
)

const needsAuthentication = "The Log requires authentication, and this console has none. Use console.Login, or start \"leat serve\" with " +
	"--console-password-file, or with --console-login and flags such as --admin."

var errNotLoopback = errors.New("without a login, the console serves only loopback addresses; use console.Login, or admit everyone " +
	"who passes your middleware with console.Login(leat.WithKafkaNoAuthentication())")

// checkVisitor returns an error if the console has no login, and r may come from somebody who cannot open the Log's directory.
func (c *Console) checkVisitor(r *http.Request) error {
	if c.logins != nil || c.waived || localuser.IsWaived(r.Context()) || hasVerifiedCertificate(r) {
		return nil
	}
	at, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	switch {
	case at == nil, at.Network() == "pipe": // the program's own request
		return nil
	case at.Network() == "unix": // the socket has permissions of its own
		return nil
	case !localuser.IsLoopback(at):
		return errNotLoopback
	case r.Context().Value(http.ServerContextKey) == nil: // no server has read r from a connection
		return nil
	}
	return localuser.Check(at.String(), r.RemoteAddr)
}

// hasVerifiedCertificate reports whether r has passed the program's own mTLS.
func hasVerifiedCertificate(r *http.Request) bool {
	return r.TLS != nil && len(r.TLS.VerifiedChains) > 0
}

// isExpectedHost prevents DNS rebinding: on a loopback address, any name but localhost may be that of another site.
func isExpectedHost(r *http.Request) bool {
	at, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	if !localuser.IsLoopback(at) {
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
	case hasVerifiedCertificate(r):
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
