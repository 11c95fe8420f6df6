package access

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// Names makes users of the subjects of certificates.
type Names struct{ rules []nameRule }

// nameRule is one of ssl.principal.mapping.rules. Without a pattern it takes the subject as it is.
type nameRule struct {
	pattern     *regexp.Regexp
	replacement string // for Regexp.ExpandString
	letters     byte   // 'L' or 'U' change the case
}

// ParseNames reads ssl.principal.mapping.rules: "RULE:pattern/replacement/", which may be followed by L
// or U for lower or upper case, and "DEFAULT", with commas in between. The first rule whose pattern
// matches the whole subject makes the user. Patterns are RE2's: Java's look-arounds and
// back-references are refused. Without rules the subject is the user.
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
				return nil, fmt.Errorf("ssl.principal.mapping.rules: %q is neither DEFAULT nor RULE:pattern/replacement/ with L, U or nothing behind it", rest)
			}
			if after != "" && (after[0] == 'L' || after[0] == 'U') {
				rule.letters, after = after[0], after[1:]
			}
			var err error
			if rule.pattern, err = regexp.Compile(`^(?:` + pattern + `)$`); err != nil {
				return nil, fmt.Errorf("ssl.principal.mapping.rules: the pattern %q: %w", pattern, err)
			}
			if rule.replacement, err = translate(replacement, rule.pattern.NumSubexp()); err != nil {
				return nil, err
			}
			rest = after
		}
		n.rules = append(n.rules, rule)
		rest = strings.TrimSpace(rest)
		after, more := strings.CutPrefix(rest, ",")
		if rest = strings.TrimSpace(after); !more && rest != "" {
			return nil, fmt.Errorf("ssl.principal.mapping.rules: a comma is missing before %q", rest)
		}
	}
	return n, nil
}

// cutSlash cuts around the first slash without a backslash before it.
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

// translate writes a replacement of Java's, with $1 and backslashes, as one of package regexp.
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
			// A further digit belongs to it as long as there is such a group.
			for i+1 < len(replacement) && replacement[i+1] >= '0' && replacement[i+1] <= '9' && 10*number+int(replacement[i+1]-'0') <= groups {
				i++
				number = 10*number + int(replacement[i]-'0')
			}
			if number > groups {
				return "", fmt.Errorf("ssl.principal.mapping.rules: the replacement %q names group %d, the pattern has %d", replacement, number, groups)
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

// User returns the user that a subject stands for. The error is that no rule is for it.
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
			return "", fmt.Errorf("a rule of ssl.principal.mapping.rules makes an empty name of %q", subject)
		}
		return user, nil
	}
	return "", fmt.Errorf("no rule of ssl.principal.mapping.rules is for the certificate of %q", subject)
}
