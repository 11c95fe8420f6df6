package kafka

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/sasl"
	"github.com/leatlog/leat/internal/engine/kafkatype"
)

// preAuthBytesMax limits the request size before authentication (sasl.server.max.receive.size).
const preAuthBytesMax = 512 << 10

// authStage is a connection's stage of authentication.
type authStage uint8

const (
	stageInitial        authStage = iota // the client may only choose a mechanism
	stageAuthenticating                  // the SASL exchange is in progress
	stageAuthenticated                   // the client may send any request, subject to authorization
)

// authState is a connection's authentication state machine. Only the connection's reader uses it.
//
//	initial ──SaslHandshake──▶ authenticating ──SaslAuthenticate…──▶ authenticated
//	   └────certificate or Policy.Anonymous────────────────────────▶     │
//	                                 ▲──SaslHandshake (re-authenticate)──┘
//
// A failure or an out-of-sequence request closes the connection.
type authState struct {
	stage    authStage
	versions bool      // ApiVersions was already served
	due      time.Time // deadline for completing authentication
	ended    error     // if set, close the connection after the current response

	mechanism string
	bare      bool         // SASL messages are raw frames, after SaslHandshake v0
	scram     *sasl.Server // state between the two SCRAM messages
	user      string       // SCRAM user name
	keys      *account     // the SCRAM user's stored keys, or nil
	isNode    bool
	guess     string // the guessable secret that the current message presents, if any
	token     error  // why the OAUTHBEARER token was rejected; the client must acknowledge the error

	// former and formerMechanism are the previous identity and mechanism during re-authentication
	// (KIP-368).
	former          *access.Identity
	formerMechanism string
	lastReauth      time.Time // start of the last re-authentication
	until           time.Time // session expiry; zero means never
}

// Authentication errors that close a connection.
var (
	errNotAuthenticated = errors.New("client did not authenticate, but this listener requires authentication")
	errAuthFailed       = errors.New("authentication failed")
	errSessionExpired   = errors.New("session expired without re-authentication")
)

// needsSASL reports whether the client has yet to complete SASL, and so has lower limits. A client that
// may omit SASL is authenticated at its first request after ApiVersions, which can be a large Produce.
func (c *conn) needsSASL() bool {
	d := c.server.auth
	if d == nil || c.login.stage != stageInitial {
		return c.login.stage == stageAuthenticating
	}
	return !d.policy.Anonymous && (d.policy.RequireSASL || c.certificate() == nil)
}

// frameSizes returns the size limits for the next frame.
func (c *conn) frameSizes() (smallest, largest int64) {
	smallest, largest = 8, int64(c.server.limits.RequestBytes)
	if c.needsSASL() {
		largest = min(largest, preAuthBytesMax)
		if c.login.stage == stageAuthenticating && c.login.bare {
			smallest = 0
		}
	}
	return smallest, largest
}

// readTimeout returns how long to wait for the next request.
func (c *conn) readTimeout() time.Duration {
	if c.needsSASL() {
		return max(time.Until(c.login.due), 0)
	}
	return c.server.limits.IdleTimeout
}

// admit checks that a request is allowed in the current authentication stage and session. On error,
// the caller sends rejection, if it is not nil, and closes the connection.
func (c *conn) admit(r *request) (rejection kmsg.Response, err error) {
	l := &c.login
	if c.server.auth == nil {
		return nil, nil
	}
	key := r.api.Key
	switch l.stage {
	case stageAuthenticated:
		if !l.until.IsZero() && !c.server.auth.now().Before(l.until) && key != kmsg.SASLHandshake && key != kmsg.SASLAuthenticate {
			return nil, errSessionExpired
		}
		return nil, nil
	case stageAuthenticating:
		if key == kmsg.SASLAuthenticate {
			return nil, nil
		}
		resp := key.Response()
		if !setError(resp, kafkatype.IllegalSASLState) {
			resp = nil
		}
		return resp, fmt.Errorf("%w: unexpected %s request during the SASL exchange", errNotAuthenticated, key.Name())
	}
	if key == kmsg.SASLHandshake || key == kmsg.ApiVersions && !l.versions {
		l.versions = true
		return nil, nil
	}
	return nil, c.authenticateWithoutSASL()
}

// authenticateWithoutSASL authenticates a client by its verified certificate, or as anonymous if
// the policy allows it.
func (c *conn) authenticateWithoutSASL() error {
	d := c.server.auth
	var identity access.Identity
	err := errNotAuthenticated
	if cert := c.certificate(); cert != nil && !d.policy.RequireSASL {
		identity, err = d.checkCertificate(c, access.Login{Certificate: cert, Host: c.client.Host})
		if err == nil {
			err = c.setIdentity(identity, nil)
		}
	} else if d.policy.Anonymous {
		c.login.stage = stageAuthenticated
		return nil
	}
	if err != nil {
		d.reportFailure(c, identity.User, "", err)
		return errNotAuthenticated
	}
	return nil
}

// certificate returns the verified client certificate, or nil.
func (c *conn) certificate() *x509.Certificate {
	if state := c.tlsState(); state != nil && len(state.VerifiedChains) > 0 {
		return state.VerifiedChains[0][0]
	}
	return nil
}

// setIdentity completes authentication as identity. a is the stored credential that was used, or nil.
func (c *conn) setIdentity(identity access.Identity, a *account) error {
	d, l := c.server.auth, &c.login
	if identity.User == "" {
		return errors.New("identity has no user name")
	}
	if l.former != nil && (l.former.User != identity.User || l.former.Node != identity.Node) {
		return sasl.Refusal(fmt.Sprintf("Cannot change principals during re-authentication from User.%s: User.%s", l.former.User, identity.User))
	}
	l.until = time.Time{}
	if !identity.Expires.IsZero() {
		left := identity.Expires.Sub(d.server.backend.Clock().Now())
		if left <= 0 {
			return errors.New("credentials expired")
		}
		l.until = d.now().Add(left)
	}
	if session := d.policy.Session; session > 0 && l.mechanism != "" {
		if end := d.now().Add(session); l.until.IsZero() || end.Before(l.until) {
			l.until = end
		}
	}
	if !d.storesUsers() {
		a = nil
	}
	c.account.Store(a)
	if !d.isCurrent(c, nil) { // watch may have run before the Store above
		return fmt.Errorf("%w: the user's keys changed during authentication", access.ErrUnverified)
	}
	c.identity.Store(&identity)
	l.stage, l.former, l.scram, l.keys = stageAuthenticated, nil, nil, nil
	return nil
}

// selectMechanism handles SaslHandshake and returns its error code.
func (c *conn) selectMechanism(mechanism string, version int16) kafkatype.Code {
	d, l := c.server.auth, &c.login
	if l.stage == stageAuthenticated {
		// As in Kafka, a client can re-authenticate only if its session expires, and at most once
		// per second.
		now := d.now()
		if l.until.IsZero() || l.mechanism == "" || !l.lastReauth.IsZero() && now.Sub(l.lastReauth) < time.Second {
			return kafkatype.IllegalSASLState
		}
		l.lastReauth = now
	}
	if !d.accepts(c, mechanism) {
		return kafkatype.UnsupportedSASLMechanism // some clients now try another mechanism
	}
	if l.stage == stageAuthenticated {
		l.former, l.formerMechanism = c.identity.Load(), l.mechanism
		l.due = time.Now().Add(c.server.limits.RequestTimeout)
	}
	l.stage, l.mechanism, l.bare = stageAuthenticating, mechanism, version == 0
	l.scram, l.token, l.isNode = nil, nil, false
	return kafkatype.None
}

// authenticate processes one SASL message and returns the reply. After the last message the client
// is authenticated. An error is meant for the client, is returned after failedAuthDelay, and closes
// the connection.
func (c *conn) authenticate(message []byte) (response []byte, err error) {
	d, l := c.server.auth, &c.login
	reported := l.token != nil
	user, response, err := c.saslStep(message)
	guess := l.guess
	l.guess = ""
	why := err
	if l.token != nil {
		why = l.token
	}
	unverified := errors.Is(why, access.ErrUnverified)
	if why != nil && !reported {
		if !unverified {
			d.throttle.failed(d.now(), c.client.Host, user, guess)
		}
		d.reportFailure(c, user, l.mechanism, why)
	}
	if err == nil {
		return response, nil
	}
	l.ended = errAuthFailed
	if err := c.pause(failedAuthDelay); err != nil {
		return nil, err
	}
	var rejection sasl.Refusal
	switch {
	case unverified: // clients treat any error response as wrong credentials and do not retry
		c.close(ClosedLogin)
		return nil, err
	case errors.As(err, &rejection):
		return nil, rejection
	case l.mechanism == sasl.Plain:
		return nil, sasl.Refusal("Authentication failed: Invalid username or password")
	case l.token != nil:
		return nil, sasl.Refusal(invalidToken)
	}
	return nil, sasl.Refusal("Authentication failed during authentication due to invalid credentials with SASL mechanism " + l.mechanism)
}

// invalidToken is the error sent for a rejected token (RFC 7628).
const invalidToken = `{"status":"invalid_token"}`

// saslStep runs one step of the mechanism; authenticate adds the common failure handling. user is
// the authenticating user, if known.
func (c *conn) saslStep(message []byte) (user string, response []byte, err error) {
	d, l := c.server.auth, &c.login
	if l.former != nil && l.mechanism != l.formerMechanism {
		return l.former.User, nil, sasl.Refusal(fmt.Sprintf("SASL mechanism '%s' requested by client is not supported for re-authentication of mechanism '%s'", l.mechanism, l.formerMechanism))
	}
	presented := access.Login{Mechanism: l.mechanism, Host: c.client.Host}
	switch l.mechanism {
	case sasl.Plain:
		presented.User, presented.Password, err = sasl.ParsePlain(message)
		if err == nil {
			err = access.ValidateUser(presented.User)
		}
		if err != nil {
			return "", nil, err
		}
		if err = c.awaitAuthThrottle(presented.User); err != nil {
			return presented.User, nil, err
		}
		l.guess = presented.Password
		identity, a, err := d.checkPassword(c, presented)
		if err == nil {
			err = c.setIdentity(identity, a)
		}
		return presented.User, nil, err
	case sasl.OAuthBearer:
		if l.token != nil { // the content of the client's acknowledgement is ignored
			return "", nil, l.token
		}
		presented.User, presented.Token, err = sasl.ParseBearer(message)
		if err != nil {
			return "", nil, err
		}
		if err = c.awaitAuthThrottle(""); err != nil {
			return "", nil, err
		}
		if d.policy.Login != nil { // a signed token cannot be guessed
			l.guess = presented.Token
		}
		identity, err := d.checkToken(c, presented)
		if err == nil {
			err = c.setIdentity(identity, nil)
		}
		if err != nil && !errors.As(err, new(sasl.Refusal)) && !errors.Is(err, access.ErrUnverified) {
			l.token = err
			return identity.User, []byte(invalidToken), nil
		}
		return identity.User, nil, err
	}
	if l.scram == nil {
		response, err = c.challenge(message)
		return l.user, response, err
	}
	if err = c.awaitAuthThrottle(l.user); err != nil {
		return l.user, nil, err
	}
	l.guess = rand.Text() // a proof does not reveal whether its password was tried before
	response, err = l.scram.Finish(message)
	if err != nil {
		return l.user, nil, err
	}
	return l.user, response, c.setIdentity(access.Identity{User: l.user, Node: l.isNode}, l.keys)
}

// challenge returns the reply to the first SCRAM message.
func (c *conn) challenge(message []byte) ([]byte, error) {
	d, l := c.server.auth, &c.login
	l.user, l.keys = "", nil
	scram := sasl.NewServer(l.mechanism)
	user, token, err := scram.Begin(message)
	if err != nil {
		return nil, err
	}
	if user != access.NodesUser {
		if err := access.ValidateUser(user); err != nil {
			return nil, err
		}
	}
	var k access.Keys
	ok := false
	switch {
	case token: // delegation tokens are not supported
	case user == access.NodesUser && l.mechanism == sasl.ScramSHA256:
		k, ok, err = d.nodeKeys()
		l.isNode = ok
	case !d.policy.Enables(l.mechanism): // only for nodes
	default:
		k, ok, err = d.keys(c, user, l.mechanism)
	}
	if err != nil {
		return nil, err
	}
	l.user, l.scram = user, scram
	if !ok {
		return scram.Challenge(d.decoyKeys(user, l.mechanism)), nil
	}
	if !l.isNode && d.storesUsers() {
		l.keys = &account{user: user, mechanism: l.mechanism, keys: k}
	}
	return scram.Challenge(k), nil
}

// awaitAuthThrottle waits out the delay that the authentication throttle imposes.
func (c *conn) awaitAuthThrottle(user string) error {
	d := c.server.auth
	wait, ok := d.throttle.reserve(d.now(), c.client.Host, user)
	if !ok {
		return fmt.Errorf("%w: too many failed authentication attempts for this user or address", access.ErrUnverified)
	}
	return c.pause(wait)
}

// pause waits for d, or until the connection closes.
func (c *conn) pause(d time.Duration) error {
	if d <= 0 {
		return c.ctx.Err()
	}
	t := c.server.backend.Clock().NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C():
		return nil
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
}

// awaitHangUp waits for the client to disconnect first. Some clients ignore a response that is
// followed by a disconnect, and reconnect in a loop.
func (c *conn) awaitHangUp() error {
	if err := c.net.SetReadDeadline(time.Now().Add(c.server.auth.hangUp)); err != nil {
		return err
	}
	if err := c.in.wait(); !errors.Is(err, io.EOF) && !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	return nil
}

// handleBare handles a SASL message sent as a raw frame. It replies with a raw frame, or closes the
// connection if authentication fails.
func (c *conn) handleBare(message []byte) error {
	r := &request{api: findAPI(int16(kmsg.SASLAuthenticate)), begun: time.Now()}
	reply, err := c.authenticate(message)
	if err != nil {
		return errAuthFailed
	}
	frame := append(binary.BigEndian.AppendUint32(nil, uint32(len(reply))), reply...)
	return c.send(r, &response{build: func() net.Buffers { return net.Buffers{frame} }})
}

// sessionLeft returns the time until the client must re-authenticate, or 0 if the session does not
// expire.
func (c *conn) sessionLeft() time.Duration {
	if c.login.stage != stageAuthenticated || c.login.until.IsZero() {
		return 0
	}
	return max(c.login.until.Sub(c.server.auth.now()), time.Millisecond)
}

// saslHandshake selects a SASL mechanism. Without Options.Access it responds like a Kafka listener
// without SASL, so that clients configured for SASL report the error and stop instead of
// reconnecting in a loop.
func saslHandshake(_ context.Context, c *conn, req *kmsg.SASLHandshakeRequest) kmsg.Response {
	resp := kmsg.NewPtrSASLHandshakeResponse()
	if c.server.auth == nil {
		resp.ErrorCode = int16(kafkatype.IllegalSASLState)
		return resp
	}
	resp.ErrorCode = int16(c.selectMechanism(req.Mechanism, req.Version))
	resp.SupportedMechanisms = c.server.auth.mechanisms()
	return resp
}

// saslAuthenticate processes one SASL message; see authState.
func saslAuthenticate(_ context.Context, c *conn, req *kmsg.SASLAuthenticateRequest) kmsg.Response {
	resp := kmsg.NewPtrSASLAuthenticateResponse()
	var err error = &kafkatype.Error{Code: kafkatype.IllegalSASLState, Text: "SaslAuthenticate request received after successful authentication"}
	if c.login.stage == stageAuthenticating {
		resp.SASLAuthBytes, err = c.authenticate(req.SASLAuthBytes)
	}
	if err != nil {
		text := err.Error()
		resp.ErrorCode, resp.ErrorMessage = int16(kafkatype.SASLAuthenticationFailed), &text
		if code, known := kafkatype.CodeOf(err); known {
			resp.ErrorCode = int16(code)
		}
		return resp
	}
	resp.SessionLifetimeMillis = c.sessionLeft().Milliseconds()
	return resp
}
