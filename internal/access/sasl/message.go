package sasl

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// Refusal is an error whose message, in Kafka's wording, is sent to the client. The messages of
// other errors are only logged.
type Refusal string

// Error returns the message.
func (r Refusal) Error() string { return string(r) }

// ErrAuthzIDMismatch rejects a client whose authorization ID differs from its user name.
const ErrAuthzIDMismatch Refusal = "Authentication failed: Client requested an authorization id that is different from username"

// ParsePlain parses a PLAIN message (RFC 4616).
func ParsePlain(message []byte) (user, password string, err error) {
	parts := bytes.Split(message, []byte{0})
	if len(parts) != 3 {
		return "", "", Refusal(fmt.Sprintf("Invalid SASL/PLAIN response: expected 3 tokens, got %d", len(parts)))
	}
	other, user, password := string(parts[0]), string(parts[1]), string(parts[2])
	switch {
	case !utf8.Valid(message):
		return "", "", Refusal("Authentication failed: username and password must be UTF-8")
	case user == "":
		return "", "", Refusal("Authentication failed: username not specified")
	case password == "":
		return user, "", Refusal("Authentication failed: password not specified")
	case other != "" && other != user:
		return user, "", ErrAuthzIDMismatch
	}
	return user, password, nil
}

// ParseBearer parses an OAUTHBEARER message (RFC 7628). user is the requested authorization ID, or
// "" for the token's own user.
func ParseBearer(message []byte) (user, token string, err error) {
	header, rest, _ := strings.Cut(string(message), "\x01")
	user, err = parseHeader(header)
	if err != nil {
		return "", "", err
	}
	fields, ended := strings.CutSuffix(rest, "\x01\x01")
	if !ended {
		return "", "", errors.New("OAUTHBEARER message is not terminated correctly")
	}
	for field := range strings.SplitSeq(fields, "\x01") {
		name, value, _ := strings.Cut(field, "=")
		if name != "auth" {
			continue // an extension; Kafka also ignores these by default
		}
		scheme, value, _ := strings.Cut(value, " ")
		if !strings.EqualFold(scheme, "bearer") || token != "" {
			break
		}
		token = strings.TrimSpace(value)
	}
	if token == "" {
		return "", "", errors.New("OAUTHBEARER message has no token")
	}
	return user, token, nil
}

// parseHeader parses the GS2 header (RFC 5801) of a SCRAM or OAUTHBEARER message: "n,," or
// "n,a=USER,". Other flags concern TLS channel binding, which is not supported.
func parseHeader(header string) (user string, err error) {
	rest, ok := strings.CutPrefix(header, "n,")
	if !ok {
		return "", errors.New("GS2 header is missing or requests channel binding")
	}
	rest, ok = strings.CutSuffix(rest, ",")
	if !ok || strings.Contains(rest, ",") {
		return "", errors.New("malformed GS2 header")
	}
	if rest == "" {
		return "", nil
	}
	name, ok := strings.CutPrefix(rest, "a=")
	if !ok {
		return "", errors.New("malformed GS2 header")
	}
	return parseName(name)
}

// parseName decodes a SCRAM user name: UTF-8 without NUL, with "=2C" for a comma and "=3D" for an
// equals sign. RFC 5802 allows UTF-8, and clients send it, although Kafka's brokers accept only ASCII.
// The name is not normalized.
func parseName(s string) (string, error) {
	if !utf8.ValidString(s) {
		return "", errors.New("user name is not UTF-8")
	}
	var name strings.Builder
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '=' && strings.HasPrefix(s[i:], "=2C"):
			name.WriteByte(',')
			i += 2
		case c == '=' && strings.HasPrefix(s[i:], "=3D"):
			name.WriteByte('=')
			i += 2
		case c == '=' || c == ',' || c == 0:
			return "", errors.New("user name has characters that SCRAM does not allow")
		default:
			name.WriteByte(c)
		}
	}
	if name.Len() == 0 {
		return "", errors.New("user name is empty")
	}
	return name.String(), nil
}
