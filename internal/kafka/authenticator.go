package kafka

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/sasl"
)

// failedAuthDelay delays the response to a failed authentication
// (connection.failed.authentication.delay.ms).
const failedAuthDelay = 100 * time.Millisecond

// hangUpTime is the value of authenticator.hangUp outside tests.
const hangUpTime = 200 * time.Millisecond

// authenticator verifies client credentials for a listener with Options.Access.
type authenticator struct {
	server *Server
	policy *access.Policy
	names  *access.Names
	now    func() time.Time // monotonic: unaffected by clock adjustments
	// private is true if the connections cannot be eavesdropped on: with TLS, or on a loopback
	// address.
	private bool

	hashing  chan struct{} // semaphore for concurrent password checks
	throttle *authThrottle
	seed     string // derives the salts of unknown users if the Log has no secret

	hangUp time.Duration // how long a rejected client may stay connected

	failureLog denialLog

	mu             sync.Mutex
	secret         string // the secret that cachedNodeKeys was derived from
	cachedNodeKeys access.Keys
}

func newAuthenticator(s *Server) (*authenticator, error) {
	names, err := access.ParseNames(s.opts.Access.CertificateNames)
	if err != nil {
		return nil, fmt.Errorf("kafka: %w", err)
	}
	return &authenticator{server: s, policy: s.opts.Access, names: names, now: s.now, private: s.opts.TLS != nil,
		hashing: make(chan struct{}, max(runtime.GOMAXPROCS(0)/2, 1)), throttle: newAuthThrottle(), seed: rand.Text(), hangUp: hangUpTime}, nil
}

// listen records the listener's address. It is called before any connection is accepted.
func (d *authenticator) listen(at net.Addr) { d.private = d.private || isLoopback(at) }

// mechanisms returns the SASL mechanisms offered to clients.
func (d *authenticator) mechanisms() (names []string) {
	cleartext := d.private || d.policy.Mechanisms != nil // or explicitly enabled
	if cleartext {
		names = append(names, sasl.Plain)
	}
	if d.policy.Login == nil || d.policy.Keys != nil {
		names = append(names, sasl.ScramSHA256, sasl.ScramSHA512)
	}
	if cleartext && (d.policy.Login != nil || d.policy.Tokens != nil) {
		names = append(names, sasl.OAuthBearer)
	}
	return slices.DeleteFunc(names, func(m string) bool { return !d.policy.Enables(m) })
}

// accepts reports whether the connection may use a mechanism. Cluster nodes use SCRAM-SHA-256 even
// if it is disabled for clients.
func (d *authenticator) accepts(c *conn, mechanism string) bool {
	// The client id proves nothing: challenge accepts only nodes for a disabled mechanism.
	forNodes := d.policy.Enables(mechanism) || strings.HasPrefix(c.client.ID, access.NodeClient)
	return mechanism == sasl.ScramSHA256 && forNodes || slices.Contains(d.mechanisms(), mechanism)
}

// storesUsers reports whether password credentials are stored in the Log.
func (d *authenticator) storesUsers() bool {
	return d.policy.Login == nil && d.policy.Keys == nil && d.policy.Users == nil
}

// keys returns a user's SCRAM keys for a mechanism, and whether they exist.
func (d *authenticator) keys(c *conn, user, mechanism string) (k access.Keys, ok bool, err error) {
	switch {
	case d.policy.Keys != nil:
		err = errCallbackPanicked
		c.runCallback("ScramKeys", func() { k, err = d.policy.Keys(c.ctx, user, mechanism) })
		if err != nil {
			return k, false, fmt.Errorf("%w: %w", access.ErrUnverified, err)
		}
		return k, len(k.Stored) > 0, nil
	case d.policy.Login != nil:
		return k, false, nil
	case d.policy.Users != nil:
		k, ok = d.policy.Users[user][mechanism]
	default:
		k, ok = d.server.backend.Book().User(user)[mechanism]
	}
	return k, ok, nil
}

// lastKeys returns the keys of a user's most recently set password; each mechanism's keys can be
// changed separately. If the user has no keys, ok is false and mechanism is a plausible default.
func (d *authenticator) lastKeys(c *conn, user string) (mechanism string, k access.Keys, ok bool, err error) {
	mechanism = sasl.ScramSHA256
	if k, ok := d.policy.PlainUsers[user]; ok || d.policy.PlainUsers != nil && user != d.policy.Admin {
		return mechanism, k, ok, nil
	}
	for _, m := range scramMechanisms {
		other, there, err := d.keys(c, user, m)
		if err != nil {
			return m, k, false, err
		}
		if there && (!ok || other.Change > k.Change) {
			mechanism, k, ok = m, other, true
		}
		if ok && d.policy.Keys != nil {
			break // the callback's keys all derive from one password
		}
	}
	return mechanism, k, ok, nil
}

// nodeKeys returns the keys that cluster nodes authenticate with. ok is false if there is no
// cluster secret.
func (d *authenticator) nodeKeys() (k access.Keys, ok bool, err error) {
	secret := d.server.backend.Book().Secret()
	if secret == "" {
		return k, false, nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.secret != secret {
		d.cachedNodeKeys, err = sasl.NewKeys(sasl.ScramSHA256, secret)
		if err != nil {
			return k, false, err
		}
		d.secret = secret
	}
	return d.cachedNodeKeys, true, nil
}

// decoyKeys returns fake keys for an unknown user.
func (d *authenticator) decoyKeys(user, mechanism string) access.Keys {
	return sasl.DecoyKeys(mechanism, user, cmp.Or(d.server.backend.Book().Secret(), d.seed))
}

// errUnknownUser is only logged. The client receives the same error as for a wrong password.
var errUnknownUser = errors.New("unknown user")

// errCallbackPanicked is the result of an application callback that did not return.
var errCallbackPanicked = errors.New("callback panicked")

// callLogin authenticates a client with Policy.Login.
func (d *authenticator) callLogin(c *conn, l access.Login) (identity access.Identity, err error) {
	err = errCallbackPanicked
	c.runCallback("Login", func() { identity, err = d.policy.Login(c.ctx, l) })
	if errors.Is(err, errCallbackPanicked) {
		err = fmt.Errorf("%w: %w", access.ErrUnverified, err)
	}
	return identity, err
}

// checkPassword verifies a password and returns the identity. The account is set if the password
// was checked against keys.
func (d *authenticator) checkPassword(c *conn, l access.Login) (identity access.Identity, a *account, err error) {
	if d.policy.Login != nil {
		identity, err = d.callLogin(c, l)
		return identity, nil, err
	}
	mechanism, k, ok, err := d.lastKeys(c, l.User)
	if err != nil {
		return identity, nil, err
	}
	if !ok {
		k = d.decoyKeys(l.User, mechanism)
	}
	select {
	case d.hashing <- struct{}{}:
	case <-c.ctx.Done():
		return identity, nil, c.ctx.Err()
	}
	right := sasl.Matches(mechanism, l.Password, k)
	<-d.hashing
	switch {
	case !ok:
		return identity, nil, errUnknownUser
	case !right:
		return identity, nil, errors.New("wrong password")
	}
	return access.Identity{User: l.User}, &account{user: l.User, mechanism: mechanism, keys: k, password: l.Password}, nil
}

// checkToken verifies a bearer token and returns its identity.
func (d *authenticator) checkToken(c *conn, l access.Login) (identity access.Identity, err error) {
	if d.policy.Login != nil {
		return d.callLogin(c, l)
	}
	identity, err = d.policy.Tokens.Verify(c.ctx, l.Token)
	if err == nil && l.User != "" && l.User != identity.User {
		err = sasl.ErrAuthzIDMismatch
	}
	return identity, err
}

// checkCertificate returns the identity of an already verified client certificate.
func (d *authenticator) checkCertificate(c *conn, l access.Login) (identity access.Identity, err error) {
	if d.policy.Login != nil {
		return d.callLogin(c, l)
	}
	subject, err := access.SubjectName(l.Certificate.RawSubject)
	if err == nil {
		identity.User, err = d.names.User(subject)
	}
	if err == nil && identity.User == "" {
		identity = access.Anonymous
	}
	return identity, err
}

// reportFailure reports a failed authentication to the logger and Policy.Denied.
func (d *authenticator) reportFailure(c *conn, user, mechanism string, err error) {
	s := d.server
	if report, others := d.failureLog.add(s.backend.Clock().Now(), user+"@"+c.client.Host, denialsMax); report {
		s.opts.Logger.Warn("kafka: authentication failed", "host", c.client.Host, "client_id", clip(c.client.ID),
			"user", clip(user), "mechanism", mechanism, "err", err, "others_since_last_line", others)
	}
	if s.opts.Access.Denied != nil {
		c.runCallback("Denied", func() {
			s.opts.Access.Denied(access.Denial{Who: access.Identity{User: user}, Host: c.client.Host, Reason: err.Error()})
		})
	}
}

// account is the stored credential that a connection authenticated with.
type account struct {
	user, mechanism string
	keys            access.Keys
	password        string // PLAIN only; rechecked against new keys
}

// passwordCheck identifies the check of a password against keys.
type passwordCheck struct{ password, storedKey string }

// isCurrent reports whether a connection's credential may still be valid. It is invalid if the
// user's keys were deleted or are known to derive from another password. checked caches password
// checks and may be nil.
func (d *authenticator) isCurrent(c *conn, checked map[passwordCheck]bool) bool {
	a := c.account.Load()
	if a == nil {
		return true
	}
	if k, ok := d.policy.PlainUsers[a.user]; ok && k.Equal(a.keys) {
		return true
	}
	k, ok := d.server.backend.Book().User(a.user)[a.mechanism]
	if !ok || k.Generation != a.keys.Generation {
		return false
	}
	if a.password == "" || k.Equal(a.keys) {
		return true
	}
	check := passwordCheck{a.password, string(k.Stored)}
	matches, known := checked[check]
	if !known {
		matches = sasl.Matches(a.mechanism, a.password, k)
		if checked != nil {
			checked[check] = matches
		}
	}
	if matches {
		c.account.CompareAndSwap(a, &account{user: a.user, mechanism: a.mechanism, keys: k, password: a.password})
	}
	return matches
}

// watch closes the connections of users that were deleted or whose password changed. It runs until
// the server stops.
func (d *authenticator) watch() {
	s := d.server
	for {
		changed := s.backend.Book().Changed() // subscribe before checking, to miss no change
		s.mu.Lock()
		conns := slices.Collect(maps.Keys(s.conns))
		s.mu.Unlock()
		closed, checked := make(map[string]int), make(map[passwordCheck]bool)
		for _, c := range conns {
			a := c.account.Load()
			revoked := a != nil && !d.isCurrent(c, checked)
			if revoked && c.account.Load() == a { // otherwise the connection checks its new account itself
				closed[a.user]++
				c.close(ClosedLogin)
			}
		}
		for user, n := range closed {
			s.opts.Logger.Info("kafka: closed connections after user deletion or password change", "user", user, "connections", n)
		}
		select {
		case <-changed:
		case <-s.ctx.Done():
			return
		}
	}
}
