package kafka

import (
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

	"github.com/leatlog/leat/internal/auth/access"
	"github.com/leatlog/leat/internal/auth/sasl"
)

// loginBytesMax bounds what comes before somebody is logged in
// (sasl.server.max.receive.size).
const loginBytesMax = 512 << 10

// stage is how far a connection's client has come.
type stage uint8

const (
	arriving stage = iota // it may choose a mechanism, and nothing else
	proving               // it has chosen one, and shows what that takes
	entered               // it may ask for what it has a right to
)

// login is how the client of a connection says who it is. Only the connection's reader uses it.
//
//	arriving ──SaslHandshake──▶ proving ──SaslAuthenticate…──▶ entered
//	    └────a certificate, or Policy.Anonymous────────────────▶   │
//	                               ▲──SaslHandshake, in a session──┘
//
// What fails ends the connection, and so does what does not come in its turn.
type login struct {
	stage    stage
	versions bool      // ApiVersions was answered
	due      time.Time // by when the client has to have entered
	ended    error     // the connection ends with the answer that is made

	mechanism string
	bare      bool         // messages come in frames of their own, after SaslHandshake 0
	scram     *sasl.Server // between its two messages
	user      string       // who SCRAM is for
	keys      *account     // and by which keys; nil if he has none
	isNode    bool
	guess     string // the guessable secret that the current message presents, if any
	token     error  // why that of OAUTHBEARER was refused, which the client acknowledges

	// former is who logs in again, and by is how he did before (KIP-368).
	former *access.Identity
	by     string
	again  time.Time // when he began to do so last
	until  time.Time // when the session ends; zero: never
}

// Errors that end a connection.
var (
	errNotLoggedIn  = errors.New("it did not log in, which this listener demands")
	errLoginFailed  = errors.New("the login failed")
	errSessionEnded = errors.New("the session has ended, and the client did not log in again")
)

// frameSizes bounds the next frame.
func (c *conn) frameSizes() (smallest, largest int64) {
	smallest, largest = 8, int64(c.server.limits.RequestBytes)
	if c.server.door != nil && c.login.stage != entered {
		largest = min(largest, loginBytesMax)
		if c.login.stage == proving && c.login.bare {
			smallest = 0
		}
	}
	return smallest, largest
}

// patience returns how long the next request may take to come.
func (c *conn) patience() time.Duration {
	if c.server.door != nil && c.login.stage != entered {
		return max(time.Until(c.login.due), 0)
	}
	return c.server.limits.IdleTimeout
}

// admit reports whether a request comes in its turn, by the time it came. If not, the error ends the
// connection, after refusal if that is not nil.
func (c *conn) admit(r *request) (refusal kmsg.Response, err error) {
	l := &c.login
	if c.server.door == nil {
		return nil, nil
	}
	key := r.api.Key
	switch l.stage {
	case entered:
		if !l.until.IsZero() && !c.server.door.now().Before(l.until) && key != kmsg.SASLHandshake && key != kmsg.SASLAuthenticate {
			return nil, errSessionEnded
		}
		return nil, nil
	case proving:
		if key == kmsg.SASLAuthenticate {
			return nil, nil
		}
		resp := key.Response()
		if !setError(resp, IllegalSASLState) {
			resp = nil
		}
		return resp, fmt.Errorf("%w: %s came within the login", errNotLoggedIn, key.Name())
	}
	if key == kmsg.SASLHandshake || key == kmsg.ApiVersions && !l.versions {
		l.versions = true
		return nil, nil
	}
	return nil, c.enterWithoutSASL()
}

// enterWithoutSASL lets in who has a certificate that was verified, or does not have to log in.
func (c *conn) enterWithoutSASL() error {
	d := c.server.door
	var who access.Identity
	err := errNotLoggedIn
	if cert := c.certificate(); cert != nil && !d.policy.RequireSASL {
		if who, err = d.checkCertificate(c, access.Login{Certificate: cert, Host: c.client.Host}); err == nil {
			err = c.enter(who, nil)
		}
	} else if d.policy.Anonymous {
		c.login.stage = entered
		return nil
	}
	if err != nil {
		d.tell(c, who.User, "", err)
		return errNotLoggedIn
	}
	return nil
}

// certificate returns the client's, nil if it has none or nobody has verified it.
func (c *conn) certificate() *x509.Certificate {
	if state := c.tlsState(); state != nil && len(state.VerifiedChains) > 0 {
		return state.VerifiedChains[0][0]
	}
	return nil
}

// enter makes the client somebody. account is by which stored keys, nil for none.
func (c *conn) enter(who access.Identity, a *account) error {
	d, l := c.server.door, &c.login
	if who.User == "" {
		return errors.New("who it is was not said")
	}
	if l.former != nil && (l.former.User != who.User || l.former.Node != who.Node) {
		return sasl.Refusal(fmt.Sprintf("Cannot change principals during re-authentication from User.%s: User.%s", l.former.User, who.User))
	}
	l.until = time.Time{}
	if !who.Expires.IsZero() {
		left := who.Expires.Sub(d.server.backend.Clock().Now())
		if left <= 0 {
			return errors.New("what it showed has expired")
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
	if !d.isCurrent(c, nil) { // watch may have looked before the line above
		return fmt.Errorf("%w: the user's keys changed during authentication", access.ErrUnverified)
	}
	c.identity.Store(&who)
	l.stage, l.former, l.scram, l.keys = entered, nil, nil, nil
	return nil
}

// choose answers SaslHandshake.
func (c *conn) choose(mechanism string, version int16) Code {
	d, l := c.server.door, &c.login
	if l.stage == entered {
		// As Kafka: a client begins again only where there are sessions, and once a second at most.
		now := d.now()
		if l.until.IsZero() || l.mechanism == "" || !l.again.IsZero() && now.Sub(l.again) < time.Second {
			return IllegalSASLState
		}
		l.again = now
	}
	if !d.takes(c, mechanism) {
		return UnsupportedSASLMechanism // some clients try another one now
	}
	if l.stage == entered {
		l.former, l.by = c.identity.Load(), l.mechanism
		l.due = time.Now().Add(c.server.limits.RequestTimeout)
	}
	l.stage, l.mechanism, l.bare = proving, mechanism, version == 0
	l.scram, l.token, l.isNode = nil, nil, false
	return None
}

// prove takes a message of the mechanism and returns the answer to it. After the last one the client
// has entered. An error is for the client, and ends the connection; it was held back.
func (c *conn) prove(message []byte) (answer []byte, err error) {
	d, l := c.server.door, &c.login
	told := l.token != nil
	user, answer, err := c.next(message)
	guess := l.guess
	l.guess = ""
	why := err
	if l.token != nil {
		why = l.token
	}
	unverified := errors.Is(why, access.ErrUnverified)
	if why != nil && !told {
		if !unverified {
			d.guesses.failed(d.now(), c.client.Host, user, guess)
		}
		d.tell(c, user, l.mechanism, why)
	}
	if err == nil {
		return answer, nil
	}
	l.ended = errLoginFailed
	if err := c.pause(failedLoginDelay); err != nil {
		return nil, err
	}
	var refusal sasl.Refusal
	switch {
	case unverified: // clients take any error response for wrong credentials, and do not retry
		c.close(ClosedLogin)
		return nil, err
	case errors.As(err, &refusal):
		return nil, refusal
	case l.mechanism == sasl.Plain:
		return nil, sasl.Refusal("Authentication failed: Invalid username or password")
	case l.token != nil:
		return nil, sasl.Refusal(invalidToken)
	}
	return nil, sasl.Refusal("Authentication failed during authentication due to invalid credentials with SASL mechanism " + l.mechanism)
}

// invalidToken is what a client is told of a token that is not good (RFC 7628).
const invalidToken = `{"status":"invalid_token"}`

// next is prove without what failures have in common. user is who logs in, as far as that is known.
func (c *conn) next(message []byte) (user string, answer []byte, err error) {
	d, l := c.server.door, &c.login
	if l.former != nil && l.mechanism != l.by {
		return l.former.User, nil, sasl.Refusal(fmt.Sprintf("SASL mechanism '%s' requested by client is not supported for re-authentication of mechanism '%s'", l.mechanism, l.by))
	}
	shown := access.Login{Mechanism: l.mechanism, Host: c.client.Host}
	switch l.mechanism {
	case sasl.Plain:
		if shown.User, shown.Password, err = sasl.ParsePlain(message); err == nil {
			err = access.ValidateUser(shown.User)
		}
		if err != nil {
			return "", nil, err
		}
		if err = c.awaitTurn(shown.User); err != nil {
			return shown.User, nil, err
		}
		l.guess = shown.Password
		who, a, err := d.checkPassword(c, shown)
		if err == nil {
			err = c.enter(who, a)
		}
		return shown.User, nil, err
	case sasl.OAuthBearer:
		if l.token != nil { // whatever it says to that
			return "", nil, l.token
		}
		if shown.User, shown.Token, err = sasl.ParseBearer(message); err != nil {
			return "", nil, err
		}
		if err = c.awaitTurn(""); err != nil {
			return "", nil, err
		}
		if d.policy.Login != nil { // a signed token cannot be guessed
			l.guess = shown.Token
		}
		who, err := d.checkToken(c, shown)
		if err == nil {
			err = c.enter(who, nil)
		}
		if err != nil && !errors.As(err, new(sasl.Refusal)) && !errors.Is(err, access.ErrUnverified) {
			l.token = err
			return who.User, []byte(invalidToken), nil
		}
		return who.User, nil, err
	}
	if l.scram == nil {
		answer, err = c.challenge(message)
		return l.user, answer, err
	}
	if err = c.awaitTurn(l.user); err != nil {
		return l.user, nil, err
	}
	l.guess = rand.Text() // a proof does not reveal whether its password was tried before
	if answer, err = l.scram.Finish(message); err != nil {
		return l.user, nil, err
	}
	return l.user, answer, c.enter(access.Identity{User: l.user, Node: l.isNode}, l.keys)
}

// challenge answers the first message of SCRAM.
func (c *conn) challenge(message []byte) ([]byte, error) {
	d, l := c.server.door, &c.login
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
	case token: // there are no delegation tokens
	case user == access.NodesUser && l.mechanism == sasl.ScramSHA256:
		k, ok, err = d.keysOfNodes()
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
		return scram.Challenge(d.noKeys(user, l.mechanism)), nil
	}
	if !l.isNode && d.storesUsers() {
		l.keys = &account{user: user, mechanism: l.mechanism, keys: k}
	}
	return scram.Challenge(k), nil
}

// awaitTurn waits where passwords are guessed.
func (c *conn) awaitTurn(user string) error {
	d := c.server.door
	wait, ok := d.guesses.turn(d.now(), c.client.Host, user)
	if !ok {
		return fmt.Errorf("%w: too many failed authentications of the user or from the address", access.ErrUnverified)
	}
	return c.pause(wait)
}

// pause waits for d, or until the connection ends.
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

// awaitHangUp lets the client be the first to hang up: some do not look at an answer behind which the
// connection ends, and connect again and again.
func (c *conn) awaitHangUp() error {
	if err := c.net.SetReadDeadline(time.Now().Add(c.server.door.hangUp)); err != nil {
		return err
	}
	if err := c.in.wait(); !errors.Is(err, io.EOF) && !errors.Is(err, os.ErrDeadlineExceeded) {
		return err
	}
	return nil
}

// handleBare answers a message that is a frame of its own: with another one, or if the login fails
// with the end of the connection.
func (c *conn) handleBare(message []byte) error {
	r := &request{api: findAPI(int16(kmsg.SASLAuthenticate)), begun: time.Now()}
	reply, err := c.prove(message)
	if err != nil {
		return errLoginFailed
	}
	frame := append(binary.BigEndian.AppendUint32(nil, uint32(len(reply))), reply...)
	return c.send(r, &answer{build: func() net.Buffers { return net.Buffers{frame} }})
}

// sessionLeft returns how long until the client has to log in again, 0 for ever.
func (c *conn) sessionLeft() time.Duration {
	if c.login.stage != entered || c.login.until.IsZero() {
		return 0
	}
	return max(c.login.until.Sub(c.server.door.now()), time.Millisecond)
}
