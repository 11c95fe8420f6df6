package kafka

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	kgosasl "github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/sasl"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/test/certtest"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

// withAccess requires authentication. These tests do not cover authorization.
func withAccess(p access.Policy) leat.KafkaOption {
	if p.Allow == nil {
		p.Allow = func(_ context.Context, _ access.Identity, _ string, actions []access.Action) []bool {
			all := make([]bool, len(actions))
			for i := range all {
				all[i] = true
			}
			return all
		}
	}
	if p.Users == nil && p.Admin == "" { // a listener needs an admin who can create users
		p.Admin, p.SuperUsers = "root", []string{"root"}
		p.AdminKeys = access.UserKeys{sasl.ScramSHA256: {Salt: []byte("salt"), Iterations: sasl.IterationsMin, Stored: []byte("of no password"), Server: []byte("of none")}}
	}
	return func(o *kafka.Options) { o.Access = &p }
}

// storeUser creates a user with an admin client, through a listener without authentication.
func storeUser(t *testing.T, addr, user, password string, mechanism kadm.ScramMechanism) {
	t.Helper()
	admin := kadm.NewClient(kafkatest.Client(t, addr))
	done, err := admin.AlterUserSCRAMs(kafkatest.Context(t), nil, []kadm.UpsertSCRAM{{User: user, Mechanism: mechanism, Iterations: 4096, Password: password}})
	require.NoError(t, err)
	require.NoError(t, done.Error())
}

// logins returns all password mechanisms.
func logins(user, password string) map[string]kgosasl.Mechanism {
	s := scram.Auth{User: user, Pass: password}
	return map[string]kgosasl.Mechanism{"PLAIN": plain.Auth{User: user, Pass: password}.AsMechanism(), "SCRAM-SHA-256": s.AsSha256Mechanism(), "SCRAM-SHA-512": s.AsSha512Mechanism()}
}

func ping(t *testing.T, addr string, m ...kgosasl.Mechanism) error {
	t.Helper()
	c := kafkatest.Client(t, addr, kgo.SASL(m...), kgo.RequestRetries(0))
	defer c.Close()
	return c.Ping(kafkatest.Context(t))
}

func TestAuthenticationWithPassword(t *testing.T) {
	log := leattest.New(t)
	open := leattest.ServeKafka(t, log, leat.WithKafkaNoAuthentication())
	addr := leattest.ServeKafka(t, log, withAccess(access.Policy{}))
	for name, m := range logins("alice", "wonder") {
		require.ErrorIs(t, ping(t, addr, m), kerr.SaslAuthenticationFailed, "%s, without users", name)
	}
	storeUser(t, open, "alice", "wonder", kadm.ScramSha256)
	storeUser(t, open, "alice", "wonder", kadm.ScramSha512)
	storeUser(t, open, "b=o,b", "builder", kadm.ScramSha512)
	for name, m := range logins("alice", "wonder") {
		require.NoError(t, ping(t, addr, m), name)
	}
	for name, m := range logins("b=o,b", "builder") {
		if err := ping(t, addr, m); name == "SCRAM-SHA-256" {
			require.ErrorIs(t, err, kerr.SaslAuthenticationFailed, "the user has no keys for this mechanism")
		} else {
			require.NoError(t, err, name)
		}
	}
	for _, who := range [][2]string{{"alice", "builder"}, {"carol", "wonder"}, {access.NodesUser, "x"}, {"*", "x"}} {
		for name, m := range logins(who[0], who[1]) {
			require.ErrorIs(t, ping(t, addr, m), kerr.SaslAuthenticationFailed, "%s, %s", name, who)
		}
	}
	// A client with several mechanisms falls back to the next if the listener does not support the
	// first.
	tokens := oauth.Auth{Token: "x"}.AsMechanism()
	require.NoError(t, ping(t, addr, tokens, logins("alice", "wonder")["PLAIN"]))
	require.ErrorIs(t, ping(t, addr, tokens), kerr.UnsupportedSaslMechanism)
	c := kafkatest.Client(t, addr, kgo.RequestRetries(0))
	require.Error(t, c.Ping(kafkatest.Context(t)), "without authentication")
}

// Tools change the password of one mechanism at a time. PLAIN accepts the most recently set
// password.
func TestLastPassword(t *testing.T) {
	log := leattest.New(t)
	open := leattest.ServeKafka(t, log, leat.WithKafkaNoAuthentication())
	addr := leattest.ServeKafka(t, log, withAccess(access.Policy{}))
	last := ""
	for _, change := range []struct {
		password  string
		mechanism kadm.ScramMechanism
	}{{"one", kadm.ScramSha256}, {"two", kadm.ScramSha512}, {"three", kadm.ScramSha512}, {"four", kadm.ScramSha256}} {
		storeUser(t, open, "alice", change.password, change.mechanism)
		require.NoError(t, ping(t, addr, logins("alice", change.password)["PLAIN"]), change.password)
		if last != "" {
			require.ErrorIs(t, ping(t, addr, logins("alice", last)["PLAIN"]), kerr.SaslAuthenticationFailed, last)
		}
		last = change.password
	}
}

// Fixed users and application callbacks replace the stored users.
func TestAuthenticationByCallback(t *testing.T) {
	log := leattest.New(t)
	storeUser(t, leattest.ServeKafka(t, log, leat.WithKafkaNoAuthentication()), "alice", "wonder", kadm.ScramSha256)
	keys := make(access.UserKeys)
	for _, m := range []string{sasl.ScramSHA256, sasl.ScramSHA512} {
		k, err := sasl.NewKeys(m, "builder")
		require.NoError(t, err)
		keys[m] = k
	}
	denied := make(chan access.Denial, 1)
	fixed := leattest.ServeKafka(t, log, withAccess(access.Policy{Users: map[string]access.UserKeys{"bob": keys}, Denied: func(d access.Denial) { denied <- d }}))
	for name := range logins("", "") {
		require.NoError(t, ping(t, fixed, logins("bob", "builder")[name]), name)
		require.ErrorIs(t, ping(t, fixed, logins("alice", "wonder")[name]), kerr.SaslAuthenticationFailed, name)
		d := <-denied
		require.Equal(t, "alice", d.Who.User)
		require.Equal(t, "127.0.0.1", d.Host)
		require.NotContains(t, d.Reason, "wonder")
	}

	login := func(_ context.Context, l access.Login) (access.Identity, error) {
		switch {
		case l.Mechanism == sasl.Plain && l.User == "carol" && l.Password == "p", l.Mechanism == sasl.OAuthBearer && l.Token == "of carol":
			return access.Identity{User: "carol"}, nil
		case l.Password == "panic":
			panic("a bug of the program's")
		case l.Password == "nobody":
			return access.Identity{}, nil
		}
		return access.Identity{}, errors.New("a reason that is not for the client")
	}
	asked := leattest.ServeKafka(t, log, withAccess(access.Policy{Login: login}))
	require.NoError(t, ping(t, asked, logins("carol", "p")["PLAIN"]))
	require.NoError(t, ping(t, asked, oauth.Auth{Token: "of carol"}.AsMechanism()))
	require.Error(t, ping(t, asked, oauth.Auth{Token: "of bob"}.AsMechanism()))
	require.Error(t, ping(t, asked, logins("carol", "panic")["PLAIN"]))
	require.Error(t, ping(t, asked, logins("carol", "nobody")["PLAIN"]))
	err := ping(t, asked, logins("carol", "q")["PLAIN"])
	require.ErrorIs(t, err, kerr.SaslAuthenticationFailed)
	require.NotContains(t, err.Error(), "a reason")
	require.ErrorIs(t, ping(t, asked, logins("alice", "wonder")["SCRAM-SHA-512"]), kerr.UnsupportedSaslMechanism)
	require.ErrorIs(t, ping(t, asked, logins("alice", "wonder")["SCRAM-SHA-256"]), kerr.SaslAuthenticationFailed)

	scramOnly := leattest.ServeKafka(t, log, withAccess(access.Policy{Login: login, Keys: func(_ context.Context, user, mechanism string) (access.Keys, error) {
		if user == "error" {
			return access.Keys{}, errors.New("no database")
		}
		if user != "bob" {
			return access.Keys{}, nil
		}
		return keys[mechanism], nil
	}}))
	for _, name := range []string{"SCRAM-SHA-256", "SCRAM-SHA-512"} {
		require.NoError(t, ping(t, scramOnly, logins("bob", "builder")[name]))
		require.ErrorIs(t, ping(t, scramOnly, logins("alice", "wonder")[name]), kerr.SaslAuthenticationFailed)
		err := ping(t, scramOnly, logins("error", "builder")[name])
		require.Error(t, err)
		require.NotErrorIs(t, err, kerr.SaslAuthenticationFailed, "the password was not checked")
	}
}

// connection lets a test drive the SASL exchange manually.
type connection struct {
	*kafkatest.Conn
	t *testing.T
}

func dial(t *testing.T, addr string) connection { return connection{kafkatest.Dial(t, addr), t} }

func (c connection) handshake(version int16, mechanism string) *kmsg.SASLHandshakeResponse {
	c.t.Helper()
	req := kmsg.NewPtrSASLHandshakeRequest()
	req.Version, req.Mechanism = version, mechanism
	return c.RoundTrip(req).(*kmsg.SASLHandshakeResponse)
}

func (c connection) sendAuth(message string) *kmsg.SASLAuthenticateResponse {
	c.t.Helper()
	req := kmsg.NewPtrSASLAuthenticateRequest()
	req.Version, req.SASLAuthBytes = 2, []byte(message)
	return c.RoundTrip(req).(*kmsg.SASLAuthenticateResponse)
}

// bare sends a message as a raw frame and returns the reply.
func (c connection) bare(message string) string {
	c.t.Helper()
	_, err := c.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(message))), message...))
	require.NoError(c.t, err)
	var size [4]byte
	_, err = io.ReadFull(c, size[:])
	require.NoError(c.t, err)
	response := make([]byte, binary.BigEndian.Uint32(size[:]))
	_, err = io.ReadFull(c, response)
	require.NoError(c.t, err)
	return string(response)
}

func (c connection) versions() *kmsg.ApiVersionsResponse {
	c.t.Helper()
	return c.RoundTrip(kmsg.NewPtrApiVersionsRequest()).(*kmsg.ApiVersionsResponse)
}

func (c connection) metadata() *kmsg.MetadataResponse {
	c.t.Helper()
	req := kmsg.NewPtrMetadataRequest()
	req.Version = 9
	return c.RoundTrip(req).(*kmsg.MetadataResponse)
}

const plainAlice = "\x00alice\x00wonder"

// served returns a listener on which alice can authenticate, and a listener without authentication.
func served(t *testing.T, p access.Policy, options ...leattest.Option) (addr, open string) {
	t.Helper()
	log := leattest.New(t, options...)
	open = leattest.ServeKafka(t, log, leat.WithKafkaNoAuthentication())
	storeUser(t, open, "alice", "wonder", kadm.ScramSha256)
	return leattest.ServeKafka(t, log, withAccess(p)), open
}

// Requests at each stage of authentication are served or rejected as in Kafka.
func TestAuthenticationRequestOrder(t *testing.T) {
	addr, open := served(t, access.Policy{})
	advertised := func(r *kmsg.ApiVersionsResponse) (yes bool) {
		for _, k := range r.ApiKeys {
			yes = yes || k.ApiKey == int16(kmsg.SASLAuthenticate)
		}
		return yes
	}
	require.False(t, advertised(dial(t, open).versions()))

	c := dial(t, addr)
	unknown := kmsg.NewPtrApiVersionsRequest()
	unknown.Version = 99
	c.Send(unknown)
	require.Equal(t, int16(35), int16(binary.BigEndian.Uint16(c.ReceiveBody())))
	require.True(t, advertised(c.versions()))
	h := c.handshake(1, "GSSAPI")
	require.EqualValues(t, 33, h.ErrorCode)
	require.Equal(t, []string{"PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"}, h.SupportedMechanisms)
	require.Zero(t, c.handshake(1, "PLAIN").ErrorCode)
	a := c.sendAuth(plainAlice)
	require.Zero(t, a.ErrorCode)
	require.Empty(t, a.SASLAuthBytes)
	require.Zero(t, a.SessionLifetimeMillis)
	require.NotEmpty(t, c.metadata().Brokers)
	require.EqualValues(t, 34, c.handshake(1, "PLAIN").ErrorCode)
	require.EqualValues(t, 34, c.sendAuth(plainAlice).ErrorCode)
	require.True(t, advertised(c.versions()))
	require.NotEmpty(t, c.metadata().Brokers, "the connection stays open")

	c = dial(t, addr) // ApiVersions is allowed only once
	c.versions()
	c.Send(kmsg.NewPtrApiVersionsRequest())
	c.AwaitClosed()
	for _, req := range []kmsg.Request{kmsg.NewPtrMetadataRequest(), kmsg.NewPtrSASLAuthenticateRequest(), kmsg.NewPtrProduceRequest()} {
		if p, ok := req.(*kmsg.ProduceRequest); ok {
			p.Version = 9
		}
		c = dial(t, addr)
		c.Send(req)
		n, err := io.Copy(io.Discard, c)
		require.Zero(t, n, "%T is answered: %v", req, err)
	}

	c = dial(t, addr) // no other request is allowed during the SASL exchange
	require.Zero(t, c.handshake(1, "SCRAM-SHA-256").ErrorCode)
	require.EqualValues(t, 34, c.versions().ErrorCode)
	c.AwaitClosed()
	c = dial(t, addr)
	require.Zero(t, c.handshake(1, "SCRAM-SHA-256").ErrorCode)
	require.EqualValues(t, 34, c.handshake(1, "PLAIN").ErrorCode)
	c.AwaitClosed()

	for message, text := range map[string]string{
		"\x00alice\x00x":    "Authentication failed: Invalid username or password",
		"\x00bob\x00x":      "Authentication failed: Invalid username or password",
		"root" + plainAlice: "Authentication failed: Client requested an authorization id that is different from username",
		"":                  "Invalid SASL/PLAIN response: expected 3 tokens, got 1",
	} {
		c = dial(t, addr)
		require.Zero(t, c.handshake(1, "PLAIN").ErrorCode)
		a = c.sendAuth(message)
		require.EqualValues(t, 58, a.ErrorCode)
		require.Equal(t, text, *a.ErrorMessage)
		c.AwaitClosed()
	}
	c = dial(t, addr)
	require.Zero(t, c.handshake(1, "SCRAM-SHA-512").ErrorCode)
	require.Regexp(t, "^r=xyz.+,s=.+,i=4096$", string(c.sendAuth("n,,n=bob,r=xyz").SASLAuthBytes))
	a = c.sendAuth("c=biws,r=xyz,p=AAAA")
	require.EqualValues(t, 58, a.ErrorCode)
	require.Equal(t, "Authentication failed during authentication due to invalid credentials with SASL mechanism SCRAM-SHA-512", *a.ErrorMessage)
	c.AwaitClosed()
	c = dial(t, addr) // delegation tokens are not supported
	require.Zero(t, c.handshake(1, "SCRAM-SHA-256").ErrorCode)
	client, err := kafkatest.NewSCRAM(sasl.ScramSHA256, "alice", "wonder")
	require.NoError(t, err)
	first, _, err := client.Next(nil)
	require.NoError(t, err)
	last, _, err := client.Next(c.sendAuth(string(first) + ",tokenauth=true").SASLAuthBytes)
	require.NoError(t, err)
	require.EqualValues(t, 58, c.sendAuth(string(last)).ErrorCode)
}

// Old clients send SASL messages as raw frames, without SaslAuthenticate.
func TestAuthenticationWithRawFrames(t *testing.T) {
	addr, _ := served(t, access.Policy{})
	c := dial(t, addr)
	require.Zero(t, c.handshake(0, "PLAIN").ErrorCode)
	require.Empty(t, c.bare(plainAlice))
	require.NotEmpty(t, c.metadata().Brokers)

	c = dial(t, addr)
	require.Zero(t, c.handshake(0, "SCRAM-SHA-256").ErrorCode)
	client, err := kafkatest.NewSCRAM(sasl.ScramSHA256, "alice", "wonder")
	require.NoError(t, err)
	message, done, err := client.Next(nil)
	for !done && err == nil {
		message, done, err = client.Next([]byte(c.bare(string(message))))
	}
	require.NoError(t, err)
	require.NotEmpty(t, c.metadata().Brokers)

	for _, message := range []string{"\x00alice\x00x", "", strings.Repeat("x", 512<<10)} {
		c = dial(t, addr)
		require.Zero(t, c.handshake(0, "PLAIN").ErrorCode)
		_, err := c.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(message))), message...))
		require.NoError(t, err)
		n, _ := io.Copy(io.Discard, c)
		require.Zero(t, n)
	}
	// Before authentication, an oversized frame is rejected by its length.
	c = dial(t, addr)
	_, err = c.Write(binary.BigEndian.AppendUint32(nil, 512<<10+1))
	require.NoError(t, err)
	c.AwaitClosed()
}

// A session expires unless the client re-authenticates as the same principal (KIP-368).
func TestSession(t *testing.T) {
	clock := leattest.NewClock(time.Now())
	addr, open := served(t, access.Policy{Session: time.Minute}, leattest.WithClock(clock))
	storeUser(t, open, "bob", "builder", kadm.ScramSha256)
	enter := func(version int16) connection {
		c := dial(t, addr)
		require.Zero(t, c.handshake(version, "PLAIN").ErrorCode)
		if version == 0 {
			require.Empty(t, c.bare(plainAlice))
		} else {
			require.EqualValues(t, 60_000, c.sendAuth(plainAlice).SessionLifetimeMillis)
		}
		return c
	}
	old, again, other, changed := enter(0), enter(1), enter(1), enter(1)
	clock.Advance(30 * time.Second)
	require.Zero(t, again.handshake(1, "PLAIN").ErrorCode)
	require.EqualValues(t, 60_000, again.sendAuth(plainAlice).SessionLifetimeMillis)
	require.EqualValues(t, 34, again.handshake(1, "PLAIN").ErrorCode, "a second time within a second")
	require.NotEmpty(t, again.metadata().Brokers)

	fail := func(c connection, mechanism, message, want string) {
		require.Zero(t, c.handshake(1, mechanism).ErrorCode)
		req := kmsg.NewPtrSASLAuthenticateRequest()
		req.SASLAuthBytes = []byte(message)
		c.Send(req)
		require.NoError(t, clock.BlockUntil(kafkatest.Context(t), 1)) // the response is delayed
		clock.Advance(100 * time.Millisecond)
		resp := c.Receive(req).(*kmsg.SASLAuthenticateResponse)
		require.EqualValues(t, 58, resp.ErrorCode)
		require.Equal(t, want, *resp.ErrorMessage)
		c.AwaitClosed()
	}
	fail(other, "PLAIN", "\x00bob\x00builder", "Cannot change principals during re-authentication from User.alice: User.bob")
	fail(changed, "SCRAM-SHA-256", "n,,n=alice,r=x", "SASL mechanism 'SCRAM-SHA-256' requested by client is not supported for re-authentication of mechanism 'PLAIN'")

	clock.Advance(30 * time.Second)
	old.Send(kmsg.NewPtrApiVersionsRequest())
	old.AwaitClosed()
	require.NotEmpty(t, again.metadata().Brokers)
}

// A client library re-authenticates its connections whenever their sessions expire.
func TestClientReauthenticates(t *testing.T) {
	clock := leattest.NewClock(time.Now())
	log := leattest.New(t, leattest.WithClock(clock))
	storeUser(t, leattest.ServeKafka(t, log, leat.WithKafkaNoAuthentication()), "alice", "wonder", kadm.ScramSha256)
	addr := leattest.ServeKafka(t, log, withAccess(access.Policy{Session: time.Second})) // so short that each request re-authenticates
	var logins atomic.Int32
	c := kafkatest.Client(t, addr, kgo.SASL(plain.Plain(func(context.Context) (plain.Auth, error) {
		logins.Add(1)
		return plain.Auth{User: "alice", Pass: "wonder"}, nil
	})), kgo.RequestRetries(0))
	require.NoError(t, c.Ping(kafkatest.Context(t)))
	first := logins.Load()
	for range 5 {
		clock.Advance(2 * time.Second)
		require.NoError(t, c.Ping(kafkatest.Context(t)))
	}
	require.GreaterOrEqual(t, logins.Load(), first+5)
	require.Zero(t, log.Metrics().Kafka.Closed["login"])
}

// Deleting a user or changing its password disconnects that user's clients, and no others.
func TestChangedUserIsDisconnected(t *testing.T) {
	addr, open := served(t, access.Policy{})
	storeUser(t, open, "bob", "builder", kadm.ScramSha256)
	enter := func(message string) connection {
		c := dial(t, addr)
		require.Zero(t, c.handshake(1, "PLAIN").ErrorCode)
		require.Zero(t, c.sendAuth(message).ErrorCode)
		return c
	}
	alice, bob := enter(plainAlice), enter("\x00bob\x00builder")
	storeUser(t, open, "bob", "other", kadm.ScramSha512) // not the mechanism that bob authenticated with
	require.NotEmpty(t, bob.metadata().Brokers)
	storeUser(t, open, "bob", "other", kadm.ScramSha256)
	bob.AwaitClosed()
	require.NotEmpty(t, alice.metadata().Brokers)
	admin := kadm.NewClient(kafkatest.Client(t, open))
	_, err := admin.AlterUserSCRAMs(kafkatest.Context(t), []kadm.DeleteSCRAM{{User: "alice", Mechanism: kadm.ScramSha256}}, nil)
	require.NoError(t, err)
	alice.AwaitClosed()
}

func TestAuthenticationWithCertificate(t *testing.T) {
	log := leattest.New(t)
	storeUser(t, leattest.ServeKafka(t, log, leat.WithKafkaNoAuthentication()), "alice", "wonder", kadm.ScramSha256)
	authority, untrustedCA := certtest.New(t), certtest.New(t)
	cert, _, _ := authority.Sign(t)
	serve := func(auth tls.ClientAuthType, p access.Policy) string {
		return leattest.ServeKafka(t, log, leat.WithKafkaTLS(&tls.Config{Certificates: []tls.Certificate{cert}, ClientCAs: authority.Pool, ClientAuth: auth}), withAccess(p))
	}
	client := func(addr string, of *certtest.Authority, opts ...kgo.Opt) error {
		cfg := &tls.Config{RootCAs: authority.Pool}
		if of != nil {
			c, _, _ := of.Sign(t, func(c *x509.Certificate) { c.Subject.CommonName, c.Subject.Organization = "bob", []string{"x"} })
			cfg.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &c, nil }
		}
		return kafkatest.Client(t, addr, append(opts, kgo.DialTLSConfig(cfg), kgo.RequestRetries(0))...).Ping(kafkatest.Context(t))
	}
	seen := make(chan access.Login, 10)
	given := serve(tls.VerifyClientCertIfGiven, access.Policy{Login: func(_ context.Context, l access.Login) (access.Identity, error) {
		seen <- l
		return access.Identity{User: "x"}, nil
	}})
	require.NoError(t, client(given, authority))
	l := <-seen
	require.Equal(t, "bob", l.Certificate.Subject.CommonName)
	require.Empty(t, l.Mechanism)
	require.Error(t, client(given, untrustedCA))
	require.Error(t, client(given, nil))
	for len(seen) > 0 { // from the client's other connections
		<-seen
	}
	require.NoError(t, client(given, authority, kgo.SASL(logins("alice", "wonder")["PLAIN"])))
	l = <-seen
	require.Equal(t, "alice", l.User)
	require.Nil(t, l.Certificate, "SASL takes precedence over the certificate")

	require.NoError(t, client(serve(tls.VerifyClientCertIfGiven, access.Policy{CertificateNames: "RULE:CN=bob,O=x/bob/"}), authority))
	require.Error(t, client(serve(tls.VerifyClientCertIfGiven, access.Policy{CertificateNames: "RULE:CN=alice,O=x/alice/"}), authority))
	require.Error(t, client(serve(tls.RequireAnyClientCert, access.Policy{}), authority), "an unverified certificate")
	require.NoError(t, client(serve(tls.RequireAnyClientCert, access.Policy{Anonymous: true}), untrustedCA))
}

// Mechanisms that send a cleartext password or token are offered only with TLS or on a loopback
// address.
func TestCleartextMechanismsRequireTLSOrLoopback(t *testing.T) {
	log := leattest.New(t)
	anyone := func(context.Context, access.Login) (access.Identity, error) { return access.Identity{User: "x"}, nil }
	for _, tt := range []struct {
		name   string
		at     net.Addr
		secure bool
		want   []string
	}{
		{"a loopback address", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}, false, []string{"PLAIN", "OAUTHBEARER"}},
		{"an address that others reach", &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}, false, nil},
		{"the same, with TLS", &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}, true, []string{"PLAIN", "OAUTHBEARER"}},
	} {
		ln, err := net.Listen("tcp", "127.0.0.1:0") // only pretends to have another address
		require.NoError(t, err)
		opts := []leat.KafkaOption{withAccess(access.Policy{Login: anyone}), leat.WithKafkaInsecure(), leat.WithKafkaAdvertised(ln.Addr().String())}
		authority := certtest.New(t)
		if tt.secure {
			cert, _, _ := authority.Sign(t)
			opts = append(opts, leat.WithKafkaTLS(&tls.Config{Certificates: []tls.Certificate{cert}}))
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- log.ServeKafka(ctx, listener{ln, tt.at}, opts...) }()
		var c net.Conn = kafkatest.Dial(t, ln.Addr().String())
		if tt.secure {
			c = tls.Client(c, &tls.Config{RootCAs: authority.Pool, ServerName: "127.0.0.1"})
		}
		req := kmsg.NewPtrSASLHandshakeRequest()
		_, err = c.Write(kafkatest.Frame(req))
		require.NoError(t, err)
		response := make([]byte, 4)
		_, err = io.ReadFull(c, response)
		require.NoError(t, err)
		response = make([]byte, binary.BigEndian.Uint32(response))
		_, err = io.ReadFull(c, response)
		require.NoError(t, err)
		resp := kmsg.NewPtrSASLHandshakeResponse()
		require.NoError(t, resp.ReadFrom(response[4:]))
		require.EqualValues(t, 33, resp.ErrorCode)
		require.ElementsMatch(t, tt.want, resp.SupportedMechanisms, tt.name)
		cancel()
		require.NoError(t, <-ended)
	}
}

// listener reports a fake address.
type listener struct {
	net.Listener
	at net.Addr
}

func (l listener) Addr() net.Addr { return l.at }

// A bad OAUTHBEARER token gets the mechanism's own error message first, and then Kafka's error
// code.
func TestBadToken(t *testing.T) {
	addr, _ := served(t, access.Policy{Tokens: tokens{}})
	c := dial(t, addr)
	require.Zero(t, c.handshake(1, "OAUTHBEARER").ErrorCode)
	require.Zero(t, c.sendAuth("n,,\x01auth=Bearer good\x01\x01").ErrorCode)
	require.NotEmpty(t, c.metadata().Brokers)
	c = dial(t, addr)
	require.Zero(t, c.handshake(1, "OAUTHBEARER").ErrorCode)
	a := c.sendAuth("n,,\x01auth=Bearer bad\x01\x01")
	require.Zero(t, a.ErrorCode)
	require.Equal(t, `{"status":"invalid_token"}`, string(a.SASLAuthBytes))
	a = c.sendAuth("\x01")
	require.EqualValues(t, 58, a.ErrorCode)
	require.Equal(t, `{"status":"invalid_token"}`, *a.ErrorMessage)
	c.AwaitClosed()
	c = dial(t, addr)
	require.Zero(t, c.handshake(1, "OAUTHBEARER").ErrorCode)
	require.EqualValues(t, 58, c.sendAuth("n,a=root,\x01auth=Bearer good\x01\x01").ErrorCode)
	c = dial(t, addr)
	require.Zero(t, c.handshake(1, "OAUTHBEARER").ErrorCode)
	require.Equal(t, `{"status":"invalid_token"}`, string(c.sendAuth("n,,\x01auth=Bearer old\x01\x01").SASLAuthBytes))
}

// tokens accepts "good", and "old", which has expired.
type tokens struct{}

func (tokens) Verify(_ context.Context, token string) (access.Identity, error) {
	switch token {
	case "good":
		return access.Identity{User: "alice", Expires: time.Now().Add(time.Hour)}, nil
	case "old":
		return access.Identity{User: "alice", Expires: time.Now().Add(-time.Second)}, nil
	}
	return access.Identity{}, errors.New("no such token")
}
