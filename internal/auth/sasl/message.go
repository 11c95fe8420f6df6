package sasl

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"
)

// Refusal is an error that the client is told, in Kafka's words. What other errors say is for the
// log.
type Refusal string

// Error returns the text.
func (r Refusal) Error() string { return string(r) }

// OtherAuthorization refuses who wants to log in as somebody and be another.
const OtherAuthorization Refusal = "Authentication failed: Client requested an authorization id that is different from username"

// ParsePlain reads the message of PLAIN (RFC 4616).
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
		return user, "", OtherAuthorization
	}
	return user, password, nil
}

// ParseBearer reads the message of OAUTHBEARER (RFC 7628). user is who the client wants to be, ""
// for whom the token is of.
func ParseBearer(message []byte) (user, token string, err error) {
	header, rest, _ := strings.Cut(string(message), "\x01")
	user, err = parseHeader(header)
	if err != nil {
		return "", "", err
	}
	fields, ended := strings.CutSuffix(rest, "\x01\x01")
	if !ended {
		return "", "", errors.New("the OAUTHBEARER message does not end as it has to")
	}
	for field := range strings.SplitSeq(fields, "\x01") {
		name, value, _ := strings.Cut(field, "=")
		if name != "auth" {
			continue // extensions, which Kafka ignores too unless it is set to use them
		}
		scheme, value, _ := strings.Cut(value, " ")
		if !strings.EqualFold(scheme, "bearer") || token != "" {
			break
		}
		token = strings.TrimSpace(value)
	}
	if token == "" {
		return "", "", errors.New("the OAUTHBEARER message has no token")
	}
	return user, token, nil
}

// parseHeader reads what messages of SCRAM and OAUTHBEARER begin with (GS2, RFC 5801): "n,," or
// "n,a=USER,". Other first letters ask for what TLS has to bring along.
func parseHeader(header string) (user string, err error) {
	rest, ok := strings.CutPrefix(header, "n,")
	if !ok {
		return "", errors.New("the message begins with a header that asks for channel binding, or with none")
	}
	rest, ok = strings.CutSuffix(rest, ",")
	if !ok || strings.Contains(rest, ",") {
		return "", errors.New("the header of the message is malformed")
	}
	if rest == "" {
		return "", nil
	}
	name, ok := strings.CutPrefix(rest, "a=")
	if !ok {
		return "", errors.New("the header of the message is malformed")
	}
	return parseName(name)
}

// parseName reads a name as SCRAM writes it: ASCII without NUL, with "=2C" for a comma and "=3D" for
// an equals sign.
func parseName(s string) (string, error) {
	var name strings.Builder
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case c == '=' && strings.HasPrefix(s[i:], "=2C"):
			name.WriteByte(',')
			i += 2
		case c == '=' && strings.HasPrefix(s[i:], "=3D"):
			name.WriteByte('=')
			i += 2
		case c == '=' || c == ',' || c == 0 || c >= 0x80:
			return "", errors.New("a name has characters that SCRAM does not take")
		default:
			name.WriteByte(c)
		}
	}
	if name.Len() == 0 {
		return "", errors.New("a name is empty")
	}
	return name.String(), nil
}

// writeName is the inverse of parseName.
func writeName(s string) string {
	return strings.NewReplacer("=", "=3D", ",", "=2C").Replace(s)
}
