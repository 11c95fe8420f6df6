package access

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// Names maps certificate subjects to user names.
type Names struct{ rules []nameRule }

// nameRule is one rule of ssl.principal.mapping.rules. Without a pattern it returns the subject
// unchanged.
type nameRule struct {
	pattern     *regexp.Regexp
	replacement string // for Regexp.ExpandString
	letters     byte   // 'L' for lower case, 'U' for upper case
}

// ParseNames parses ssl.principal.mapping.rules, a comma-separated list of "DEFAULT" and
// "RULE:pattern/replacement/", optionally followed by L or U for lower or upper case. The first
// rule whose pattern matches the whole subject yields the user name. Patterns use RE2 syntax, so
// Java's lookarounds and backreferences are rejected. Without rules, the subject is the user name.
func ParseNames(text string) (*Names, error) {
	n := new(Names)
	rest := strings.TrimSpace(text)
	for rest != "" {
		var rule nameRule
		if after, ok := strings.CutPrefix(rest, "DEFAULT"); ok {
			rest = after
		} else {
			after, ok := strings.CutPrefix(rest, "RULE:")
			pattern, after, ended := cutSlash(after)
			replacement, after, endedToo := cutSlash(after)
			if !ok || !ended || !endedToo {
				return nil, fmt.Errorf("ssl.principal.mapping.rules: invalid rule %q: expected DEFAULT or RULE:pattern/replacement/, "+
					"optionally followed by L or U", rest)
			}
			if after != "" && (after[0] == 'L' || after[0] == 'U') {
				rule.letters, after = after[0], after[1:]
			}
			var err error
			rule.pattern, err = regexp.Compile(`^(?:` + pattern + `)$`)
			if err != nil {
				return nil, fmt.Errorf("ssl.principal.mapping.rules: invalid pattern %q: %w", pattern, err)
			}
			rule.replacement, err = translate(replacement, rule.pattern.NumSubexp())
			if err != nil {
				return nil, err
			}
			rest = after
		}
		n.rules = append(n.rules, rule)
		rest = strings.TrimSpace(rest)
		after, more := strings.CutPrefix(rest, ",")
		rest = strings.TrimSpace(after)
		if !more && rest != "" {
			return nil, fmt.Errorf("ssl.principal.mapping.rules: missing comma before %q", rest)
		}
	}
	return n, nil
}

// cutSlash cuts s around the first unescaped slash.
func cutSlash(s string) (before, after string, found bool) {
	for i := 0; i < len(s); i++ {
		switch s[i] {
		case '\\':
			i++
		case '/':
			return s[:i], s[i+1:], true
		}
	}
	return s, "", false
}

// translate converts a Java replacement string, with $1 and backslash escapes, to package regexp's
// syntax.
func translate(replacement string, groups int) (string, error) {
	var out strings.Builder
	for i := 0; i < len(replacement); i++ {
		switch c := replacement[i]; {
		case c == '\\' && i+1 < len(replacement):
			i++
			out.WriteString(strings.ReplaceAll(replacement[i:i+1], "$", "$$"))
		case c == '$' && i+1 < len(replacement) && replacement[i+1] >= '0' && replacement[i+1] <= '9':
			i++
			number := int(replacement[i] - '0')
			// Further digits are part of the number as long as that group exists.
			for i+1 < len(replacement) && replacement[i+1] >= '0' && replacement[i+1] <= '9' && 10*number+int(replacement[i+1]-'0') <= groups {
				i++
				number = 10*number + int(replacement[i]-'0')
			}
			if number > groups {
				return "", fmt.Errorf("ssl.principal.mapping.rules: replacement %q refers to group %d, but the pattern has %d", replacement, number, groups)
			}
			out.WriteString("${" + strconv.Itoa(number) + "}")
		case c == '$':
			out.WriteString("$$")
		default:
			out.WriteByte(c)
		}
	}
	return out.String(), nil
}

// User maps a subject to a user name. It fails if no rule matches or the name is empty.
func (n *Names) User(subject string) (string, error) {
	if len(n.rules) == 0 {
		return subject, nil
	}
	for _, r := range n.rules {
		if r.pattern == nil {
			return subject, nil
		}
		at := r.pattern.FindStringSubmatchIndex(subject)
		if at == nil {
			continue
		}
		user := string(r.pattern.ExpandString(nil, r.replacement, subject, at))
		switch r.letters {
		case 'L':
			user = strings.ToLower(user)
		case 'U':
			user = strings.ToUpper(user)
		}
		if user == "" {
			return "", fmt.Errorf("ssl.principal.mapping.rules maps subject %q to an empty name", subject)
		}
		return user, nil
	}
	return "", fmt.Errorf("no rule of ssl.principal.mapping.rules matches certificate subject %q", subject)
}
