package sasl

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"hash"
	"strings"

	"github.com/leatlog/leat/internal/access"
)

// Server is the server side of one SCRAM exchange. Call Begin, Challenge and Finish in that order.
type Server struct {
	hash func() hash.Hash
	// nonce and clientNonce are the server's and the client's part of the nonce.
	nonce, clientNonce string

	header    string // GS2 header of the client's first message
	firstBare string // the rest of that message
	challenge string
	keys      access.Keys
}

// NewServer returns a server for a SCRAM mechanism, or nil for other mechanisms.
func NewServer(mechanism string) *Server {
	h := hashOf(mechanism)
	if h == nil {
		return nil
	}
	return &Server{hash: h, nonce: rand.Text()}
}

// Begin parses the client's first message and returns the user name. If token is true, user is a
// delegation token ID.
func (s *Server) Begin(message []byte) (user string, token bool, err error) {
	text := string(message)
	comma := strings.IndexByte(text, ',')
	end := comma + 1 + strings.IndexByte(text[comma+1:], ',') + 1 // after the second comma
	if comma < 0 || end <= comma+1 {
		return "", false, errors.New("first SCRAM message has no GS2 header")
	}
	s.header, s.firstBare = text[:end], text[end:]
	other, err := parseHeader(s.header)
	if err != nil {
		return "", false, err
	}
	parts := strings.Split(s.firstBare, ",")
	if len(parts) < 2 || !strings.HasPrefix(parts[0], "n=") || !strings.HasPrefix(parts[1], "r=") {
		return "", false, errors.New("first SCRAM message is not of the form n=USER,r=NONCE")
	}
	user, err = parseName(parts[0][2:])
	if err != nil {
		return "", false, err
	}
	s.clientNonce = parts[1][2:]
	if !printable(s.clientNonce) {
		return "", false, errors.New("first SCRAM message has a malformed nonce")
	}
	for _, extension := range parts[2:] {
		name, value, ok := strings.Cut(extension, "=")
		if !ok || name == "" {
			return "", false, errors.New("first SCRAM message has a malformed extension")
		}
		token = token || name == "tokenauth" && strings.EqualFold(value, "true")
	}
	if other != "" && other != user {
		return user, token, ErrAuthzIDMismatch
	}
	return user, token, nil
}

// printable reports whether s is a valid nonce: visible ASCII without a comma.
func printable(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r < 0x21 || r > 0x7e || r == ',' })
}

// Challenge returns the reply to the first message. k is the user's keys or the result of
// DecoyKeys.
func (s *Server) Challenge(k access.Keys) []byte {
	s.keys = k
	s.challenge = fmt.Sprintf("r=%s%s,s=%s,i=%d", s.clientNonce, s.nonce, base64.StdEncoding.EncodeToString(k.Salt), k.Iterations)
	return []byte(s.challenge)
}

// errProof does not distinguish a wrong password from an unknown user.
var errProof = errors.New("wrong password or unknown user")

// Finish verifies the proof in the client's final message and returns the server signature, which
// proves that the server knows the user's keys.
func (s *Server) Finish(message []byte) ([]byte, error) {
	text := string(message)
	end := strings.LastIndex(text, ",p=")
	if end < 0 {
		return nil, errors.New("final SCRAM message has no proof")
	}
	signed := text[:end]
	proof, err := base64.StdEncoding.DecodeString(text[end+3:])
	if err != nil || len(proof) != s.hash().Size() {
		return nil, errors.New("final SCRAM message has a malformed proof")
	}
	parts := strings.Split(signed, ",")
	if len(parts) < 2 || parts[0] != "c="+base64.StdEncoding.EncodeToString([]byte(s.header)) {
		return nil, errors.New("final SCRAM message does not repeat the GS2 header of the first")
	}
	// librdkafka before 2.6.1 sends the client nonce twice. Accepting that is safe: it equally
	// shows that the client saw the challenge, and the signature covers the message as sent.
	nonce := s.clientNonce + s.nonce
	if parts[1] != "r="+nonce && parts[1] != "r="+s.clientNonce+nonce {
		return nil, errors.New("final SCRAM message has the wrong nonce")
	}
	signedText := s.firstBare + "," + s.challenge + "," + signed
	clientKey := mac(s.hash, s.keys.Stored, signedText)
	subtle.XORBytes(clientKey, clientKey, proof)
	if subtle.ConstantTimeCompare(digest(s.hash, clientKey), s.keys.Stored) != 1 {
		return nil, errProof
	}
	return []byte("v=" + base64.StdEncoding.EncodeToString(mac(s.hash, s.keys.Server, signedText))), nil
}
