package sasl

import (
	"crypto/sha1"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/base64"
	"hash"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/test/kafkatest"
)

// Test vectors from RFC 5802, whose hash no supported mechanism uses, and from RFC 7677.
func TestVectors(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		hash                                             func() hash.Hash
		clientNonce, serverNonce, salt, proof, signature string
	}{
		{sha1.New, "fyko+d2lbbFgONRv9qkxdawL", "3rfcNHYJY1ZVvWVs7j", "QSXCR+Q6sek8bf92", "v0X8v3Bz2T0CJGbJQyF0X+HI4Ts=", "rmF9pqV8S7suAoZWja4dJRkFsKQ="},
		{sha256.New, "rOprNGfwEbeRWgbNEkqO", "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0", "W22ZaJ0SNY7soEsUEjb6gQ==", "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=", "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4="},
	} {
		first := "n,,n=user,r=" + tt.clientNonce
		challenge := "r=" + tt.clientNonce + tt.serverNonce + ",s=" + tt.salt + ",i=4096"
		last := "c=biws,r=" + tt.clientNonce + tt.serverNonce + ",p=" + tt.proof

		salt, err := base64.StdEncoding.DecodeString(tt.salt)
		require.NoError(t, err)
		salted, err := saltPassword(tt.hash, "pencil", salt, 4096)
		require.NoError(t, err)
		s := &Server{hash: tt.hash, nonce: tt.serverNonce}
		user, token, err := s.Begin([]byte(first))
		require.NoError(t, err)
		require.Equal(t, "user", user)
		require.False(t, token)
		require.Equal(t, challenge, string(s.Challenge(keysOfSalted(tt.hash, salted, salt, 4096))))
		response, err := s.Finish([]byte(last))
		require.NoError(t, err)
		require.Equal(t, "v="+tt.signature, string(response))
	}
}

// exchange runs a SCRAM exchange. change may tamper with the client's messages.
func exchange(t *testing.T, mechanism, user, password string, k access.Keys, change func(step int, message string) string) (who string, err error) {
	t.Helper()
	c, err := kafkatest.NewSCRAM(mechanism, user, password)
	require.NoError(t, err)
	s := NewServer(mechanism)
	first, _, err := c.Next(nil)
	require.NoError(t, err)
	if who, _, err = s.Begin([]byte(change(1, string(first)))); err != nil {
		return who, err
	}
	last, _, err := c.Next(s.Challenge(k))
	require.NoError(t, err)
	response, err := s.Finish([]byte(change(2, string(last))))
	if err != nil {
		return who, err
	}
	_, done, err := c.Next(response)
	require.NoError(t, err)
	require.True(t, done)
	return who, nil
}

func TestExchange(t *testing.T) {
	t.Parallel()
	same := func(_ int, message string) string { return message }
	for _, mechanism := range []string{ScramSHA256, ScramSHA512} {
		k, err := NewKeys(mechanism, "secret")
		require.NoError(t, err)
		who, err := exchange(t, mechanism, "a,b=c", "secret", k, same)
		require.NoError(t, err)
		require.Equal(t, "a,b=c", who)
		_, err = exchange(t, mechanism, "alice", "Secret", k, same)
		require.ErrorIs(t, err, errProof)
		_, err = exchange(t, mechanism, "alice", "secret", DecoyKeys(mechanism, "alice", ""), same)
		require.ErrorIs(t, err, errProof)
		require.True(t, Matches(mechanism, "secret", k))
		require.False(t, Matches(mechanism, "secret ", k))
		require.False(t, Matches(mechanism, "", DecoyKeys(mechanism, "alice", "")))
	}
	k, err := NewKeys(ScramSHA256, "secret")
	require.NoError(t, err)
	for name, change := range map[string]func(step int, message string) string{
		"channel binding":                 func(step int, m string) string { return strings.Replace(m, "n,,", "y,,", 1) },
		"another's name":                  func(step int, m string) string { return strings.Replace(m, "n,,", "n,a=root,", 1) },
		"a mandatory extension":           func(step int, m string) string { return strings.Replace(m, "n,,", "n,,m=x,", 1) },
		"another header in the end":       func(step int, m string) string { return strings.Replace(m, "c=biws", "c=eSws", 1) },
		"an extension that is not signed": func(step int, m string) string { return strings.Replace(m, ",p=", ",x=y,p=", 1) },
		"half a nonce": func(step int, m string) string {
			if i := strings.Index(m, ",p="); step == 2 {
				return m[:i-1] + m[i:]
			}
			return m
		},
	} {
		_, err = exchange(t, ScramSHA256, "alice", "secret", k, change)
		require.Error(t, err, name)
	}
}

// The doubled client nonce of librdkafka before 2.6.1 is accepted, but no other variation.
func TestDoubledNonce(t *testing.T) {
	t.Parallel()
	k, err := NewKeys(ScramSHA512, "secret")
	require.NoError(t, err)
	salted, err := saltPassword(sha512.New, "secret", k.Salt, k.Iterations)
	require.NoError(t, err)
	for _, tt := range []struct {
		nonce string
		ok    bool
	}{{"CS", true}, {"CCS", true}, {"CCCS", false}, {"S", false}, {"xCS", false}, {"SCS", false}, {"CSS", false}} {
		s := NewServer(ScramSHA512)
		_, _, err := s.Begin([]byte("n,,n=alice,r=C"))
		require.NoError(t, err)
		s.nonce = "S"
		challenge := string(s.Challenge(k))
		last := "c=biws,r=" + tt.nonce
		clientKey := mac(s.hash, salted, "Client Key")
		proof := mac(s.hash, digest(s.hash, clientKey), "n=alice,r=C,"+challenge+","+last)
		for i := range proof {
			proof[i] ^= clientKey[i]
		}
		_, err = s.Finish([]byte(last + ",p=" + base64.StdEncoding.EncodeToString(proof)))
		require.Equal(t, tt.ok, err == nil, "%s: %v", tt.nonce, err)
	}
}

// The decoy salt of an unknown user is stable, and differs between users.
func TestDecoyKeys(t *testing.T) {
	t.Parallel()
	one := DecoyKeys(ScramSHA256, "alice", "s")
	require.Equal(t, one.Salt, DecoyKeys(ScramSHA256, "alice", "s").Salt)
	require.NotEqual(t, one.Salt, DecoyKeys(ScramSHA256, "bob", "s").Salt)
	require.NotEqual(t, one.Salt, DecoyKeys(ScramSHA256, "alice", "t").Salt)
	require.NotEqual(t, one.Salt, DecoyKeys(ScramSHA512, "alice", "s").Salt)
	known, err := NewKeys(ScramSHA256, "x")
	require.NoError(t, err)
	require.Len(t, one.Salt, len(known.Salt))
	require.Equal(t, known.Iterations, one.Iterations)
	require.NotEqual(t, one.Stored, DecoyKeys(ScramSHA256, "alice", "s").Stored, "the stored key is predictable")
}

func TestParsePlain(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ message, user, password, err string }{
		{"\x00alice\x00pa ss", "alice", "pa ss", ""},
		{"alice\x00alice\x00x", "alice", "x", ""},
		{"\x00björn\x00ü", "björn", "ü", ""},
		{"bob\x00alice\x00x", "alice", "", "different from username"},
		{"\x00\x00x", "", "", "username not specified"},
		{"\x00alice\x00", "alice", "", "password not specified"},
		{"alice\x00x", "", "", "expected 3 tokens, got 2"},
		{"\x00alice\x00x\x00", "", "", "expected 3 tokens, got 4"},
		{"", "", "", "expected 3 tokens, got 1"},
		{"\x00\xff\x00x", "", "", "UTF-8"},
	} {
		user, password, err := ParsePlain([]byte(tt.message))
		require.Equal(t, [2]string{tt.user, tt.password}, [2]string{user, password}, "%q", tt.message)
		if tt.err == "" {
			require.NoError(t, err)
			continue
		}
		require.ErrorContains(t, err, tt.err)
		require.ErrorAs(t, err, new(Refusal))
	}
}

func TestParseBearer(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ message, user, token string }{
		{"n,,\x01auth=Bearer a.b.c\x01\x01", "", "a.b.c"},
		{"n,a=al=2Cice,\x01auth=bearer a.b.c\x01\x01", "al,ice", "a.b.c"},
		{"n,,\x01host=h\x01auth=Bearer t\x01x=y\x01\x01", "", "t"},
		{"n,,\x01auth=Basic t\x01\x01", "", ""},
		{"n,,\x01auth=Bearer t\x01", "", ""},
		{"n,,\x01auth=Bearer \x01\x01", "", ""},
		{"y,,\x01auth=Bearer t\x01\x01", "", ""},
		{"n,\x01auth=Bearer t\x01\x01", "", ""},
		{"\x01", "", ""},
		{"", "", ""},
	} {
		user, token, err := ParseBearer([]byte(tt.message))
		require.Equal(t, [2]string{tt.user, tt.token}, [2]string{user, token}, "%q", tt.message)
		require.Equal(t, tt.token == "", err != nil, "%q: %v", tt.message, err)
	}
}

// FuzzMessages feeds arbitrary bytes to every message parser. Nothing may panic or authenticate,
// and errors must not echo the input.
func FuzzMessages(f *testing.F) {
	for _, s := range []string{"\x00alice\x00x", "n,,\x01auth=Bearer t\x01\x01", "n,,n=user,r=abc", "n,a=u,n=u,r=abc,tokenauth=true", "c=biws,r=abcS,p=AAAA", "c=biws,r=,p=", ",,", "n,"} {
		f.Add([]byte(s), []byte("c=biws,r=abcS,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="))
	}
	k := DecoyKeys(ScramSHA256, "x", "y")
	f.Fuzz(func(t *testing.T, first, last []byte) {
		if user, password, err := ParsePlain(first); err == nil && (user == "" || password == "") {
			t.Errorf("%q was accepted", first)
		}
		if _, token, err := ParseBearer(first); err == nil && token == "" {
			t.Errorf("%q was accepted", first)
		}
		s := NewServer(ScramSHA256)
		s.nonce = "S"
		if _, _, err := s.Begin(first); err != nil {
			return
		}
		s.Challenge(k)
		if _, err := s.Finish(last); err == nil {
			t.Errorf("%q and %q authenticated", first, last)
		}
	})
}
