package settings

import (
	"errors"
	"strconv"
	"strings"
)

type LoginOption struct{ Name, Value string }

// ErrJAAS does not quote the text, which contains passwords.
var ErrJAAS = errors.New(`must have the form: module required name="value" ... ;`)

// ParseJAAS parses a JAAS configuration with one login module. The last of duplicate options wins.
func ParseJAAS(text string) (module string, options []LoginOption, err error) {
	var tokens []jaasToken
	for {
		var t jaasToken
		t, text, err = nextJAASToken(text)
		if err != nil {
			return "", nil, err
		}
		if t == (jaasToken{}) {
			break
		}
		tokens = append(tokens, t)
	}
	if len(tokens) < 3 || len(tokens)%3 != 0 || tokens[len(tokens)-1].kind != ';' || tokens[0].kind != 'w' ||
		!OneOf("required", "requisite", "sufficient", "optional")(tokens[1].text) {
		return "", nil, ErrJAAS
	}
	index := make(map[string]int)
	for rest := tokens[2 : len(tokens)-1]; len(rest) > 0; rest = rest[3:] {
		if rest[0].kind != 'w' || rest[1].kind != '=' || rest[2].kind != 'w' {
			return "", nil, ErrJAAS
		}
		if i, ok := index[rest[0].text]; ok {
			options[i].Value = rest[2].text
			continue
		}
		index[rest[0].text] = len(options)
		options = append(options, LoginOption{rest[0].text, rest[2].text})
	}
	return tokens[0].text, options, nil
}

type jaasToken struct {
	kind byte // '=', ';', 'w' for a word or quoted string, 0 at the end
	text string
}

func nextJAASToken(s string) (t jaasToken, rest string, err error) {
	const blanks = " \t\r\n\f"
	for {
		s = strings.TrimLeft(s, blanks)
		if strings.HasPrefix(s, "/*") {
			_, s, _ = strings.Cut(s[2:], "*/")
		} else if strings.HasPrefix(s, "//") {
			_, s, _ = strings.Cut(s, "\n")
		} else {
			break
		}
	}
	switch {
	case s == "":
		return t, "", nil
	case s[0] == '=' || s[0] == ';':
		return jaasToken{kind: s[0]}, s[1:], nil
	case s[0] != '"' && s[0] != '\'':
		end := strings.IndexAny(s, blanks+`=;"'`)
		if end < 0 {
			end = len(s)
		}
		return jaasToken{'w', s[:end]}, s[end:], nil
	}
	var text strings.Builder
	for quote, s := s[0], s[1:]; s != ""; {
		switch {
		case s[0] == quote:
			return jaasToken{'w', text.String()}, s[1:], nil
		case s[0] == '\\' && len(s) > 1:
			if r, _, tail, err := strconv.UnquoteChar(s, quote); err == nil && strings.IndexByte("abfnrtv0123", s[1]) >= 0 {
				text.WriteRune(r)
				s = tail
				continue
			}
			s = s[1:] // any other character stands for itself
		}
		text.WriteByte(s[0])
		s = s[1:]
	}
	return t, "", ErrJAAS
}
