package eventloop

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/test/alloctest"
)

func TestCompilePattern(t *testing.T) {
	for _, c := range []struct {
		text    string
		matches []string
		not     []string
	}{
		{"orders", []string{"orders"}, []string{"orders-eu", "old-orders", ""}},
		{"^orders.*", []string{"orders", "orders-eu"}, []string{"old-orders"}},
		{"a|b", []string{"a", "b"}, []string{"ab", "a|b"}},
		{"(?i)ORDERS", []string{"orders"}, nil},
		{"", []string{""}, []string{"a"}},
		{`\Qa.b\E`, []string{"a.b"}, []string{"axb"}},
		{"a#b", []string{"a#b"}, nil},
	} {
		re, err := CompilePattern(c.text)
		require.NoError(t, err, "%q", c.text)
		for _, name := range c.matches {
			require.True(t, re.MatchString(name), "%q matches %q", c.text, name)
		}
		for _, name := range c.not {
			require.False(t, re.MatchString(name), "%q does not match %q", c.text, name)
		}
	}
	for _, text := range []string{"(", "a)|(b", "(?=a)", `\1`, strings.Repeat("a", patternBytesMax+1), strings.Repeat("(a{900})", 12), "\xff"} {
		_, err := CompilePattern(text)
		require.Error(t, err, "%.20q", text)
	}
}

func FuzzPattern(f *testing.F) {
	for _, s := range []string{"orders-.*", "a)|(b", "(a{100}){10}", "(?i)[[:alpha:]]+$", `\pL{1,9}`} {
		f.Add(s, "orders-eu")
	}
	for _, s := range []string{"(a{1000})", "(a?){1000}", `(\pL{1000})`, `(?i:\pL)`} {
		f.Add(strings.Repeat(s, patternBytesMax/len(s)), "")
	}
	f.Fuzz(func(t *testing.T, text, name string) {
		var re *regexp.Regexp
		var err error
		const bound = 16 << 20
		if got := alloctest.Least(bound, func() { re, err = CompilePattern(text) }); got > bound {
			t.Errorf("%d bytes took %d", len(text), got)
		}
		if err != nil {
			return
		}
		at := re.FindStringIndex(name)
		require.True(t, at == nil || at[0] == 0 && at[1] == len(name), "%q matches a part of %q", text, name)
	})
}
