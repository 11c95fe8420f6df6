package sasl

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"hash"
	"strings"

	"github.com/leatlog/leat/internal/auth/access"
)

// Server is the listener's side of one login by SCRAM: Begin, Challenge and Finish, in this order.
type Server struct {
	hash func() hash.Hash
	// nonce is the server's part, and clientNonce the client's.
	nonce, clientNonce string

	header    string // of the client's first message
	firstBare string // the rest of it
	challenge string
	keys      access.Keys
}

// NewServer returns one that has not begun, nil if mechanism is none of SCRAM.
func NewServer(mechanism string) *Server {
	h := hashOf(mechanism)
	if h == nil {
		return nil
	}
	return &Server{hash: h, nonce: rand.Text()}
}

// Begin reads the client's first message and returns who logs in. A token is a delegation token's
// id in place of a user's name.
func (s *Server) Begin(message []byte) (user string, token bool, err error) {
	text := string(message)
	comma := strings.IndexByte(text, ',')
	end := comma + 1 + strings.IndexByte(text[comma+1:], ',') + 1 // behind the second one
	if comma < 0 || end <= comma+1 {
		return "", false, errors.New("the first message of SCRAM has no header")
	}
	s.header, s.firstBare = text[:end], text[end:]
	other, err := parseHeader(s.header)
	if err != nil {
		return "", false, err
	}
	parts := strings.Split(s.firstBare, ",")
	if len(parts) < 2 || !strings.HasPrefix(parts[0], "n=") || !strings.HasPrefix(parts[1], "r=") {
		return "", false, errors.New("the first message of SCRAM is not n=USER,r=NONCE")
	}
	if user, err = parseName(parts[0][2:]); err != nil {
		return "", false, err
	}
	if s.clientNonce = parts[1][2:]; !printable(s.clientNonce) {
		return "", false, errors.New("the client's nonce in the first message of SCRAM is malformed")
	}
	for _, extension := range parts[2:] {
		name, value, ok := strings.Cut(extension, "=")
		if !ok || name == "" {
			return "", false, errors.New("an extension in the first message of SCRAM is malformed")
		}
		token = token || name == "tokenauth" && strings.EqualFold(value, "true")
	}
	if other != "" && other != user {
		return user, token, OtherAuthorization
	}
	return user, token, nil
}

// printable is for a nonce: visible ASCII without a comma.
func printable(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool { return r < 0x21 || r > 0x7e || r == ',' })
}

// Challenge returns the answer to the first message. The keys are the user's, or NoKeys.
func (s *Server) Challenge(k access.Keys) []byte {
	s.keys = k
	s.challenge = fmt.Sprintf("r=%s%s,s=%s,i=%d", s.clientNonce, s.nonce, base64.StdEncoding.EncodeToString(k.Salt), k.Iterations)
	return []byte(s.challenge)
}

// errProof does not tell a wrong password from a user that there is not.
var errProof = errors.New("the password is wrong, or there is no such user")

// Finish reads the client's last message and returns the answer to it, which shows that the server
// knows the user; or an error if the client has not shown that he knows the password.
func (s *Server) Finish(message []byte) ([]byte, error) {
	text := string(message)
	end := strings.LastIndex(text, ",p=")
	if end < 0 {
		return nil, errors.New("the last message of SCRAM has no proof")
	}
	signed := text[:end]
	proof, err := base64.StdEncoding.DecodeString(text[end+3:])
	if err != nil || len(proof) != s.hash().Size() {
		return nil, errors.New("the proof in the last message of SCRAM is malformed")
	}
	parts := strings.Split(signed, ",")
	if len(parts) < 2 || parts[0] != "c="+base64.StdEncoding.EncodeToString([]byte(s.header)) {
		return nil, errors.New("the last message of SCRAM does not begin with the header of the first")
	}
	// librdkafka before 2.6.1 sends its own part twice. Whoever has seen the challenge could, so it
	// proves as much; the signature is over what was sent.
	nonce := s.clientNonce + s.nonce
	if parts[1] != "r="+nonce && parts[1] != "r="+s.clientNonce+nonce {
		return nil, errors.New("the last message of SCRAM has another nonce")
	}
	signedText := s.firstBare + "," + s.challenge + "," + signed
	clientKey := mac(s.hash, s.keys.Stored, signedText)
	subtle.XORBytes(clientKey, clientKey, proof)
	if subtle.ConstantTimeCompare(digest(s.hash, clientKey), s.keys.Stored) != 1 {
		return nil, errProof
	}
	return []byte("v=" + base64.StdEncoding.EncodeToString(mac(s.hash, s.keys.Server, signedText))), nil
}
