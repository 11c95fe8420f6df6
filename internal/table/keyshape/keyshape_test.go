package keyshape

import (
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

func TestParseRejects(t *testing.T) {
	for _, text := range []string{"", "int", "float16", "[4]byte", "()", "(A)", "(A bytes)", "(A string", "(A string,B string)", "(A [-1]byte)", "(A [01]byte)", "(A 4)", "(<b> string)"} {
		s, ok := Parse(text)
		require.False(t, ok, text)
		require.Zero(t, s, text)
	}
}

func TestCompatible(t *testing.T) {
	const route = "(From string, To string)"
	for _, c := range []struct {
		a, b string
		want bool
	}{
		{String, String, true},
		{String, JSON, false},
		{String, "(A string)", false}, // the tuple adds a terminator
		{"int64", "(ID int64)", true},
		{"int64", "uint64", false},
		{"int64", "int32", false},
		{"int64", String, false},
		{route, route, true},
		{route, "(Source string, To string)", true},
		{route, "(Source string, Target string)", true},
		{route, "(To string, From string)", false},
		{route, "(To string, Via string)", false},
		{route, "(From string, To string, At time)", false},
		{route, "(From string, To int8)", false},
		{"(A [4]byte)", "(A [5]byte)", false},
		{"decimal", String, false},
		{"decimal", "decimal", true},
	} {
		require.Equal(t, c.want, Compatible(c.a, c.b), "%s and %s", c.a, c.b)
		require.Equal(t, c.want, Compatible(c.b, c.a), "%s and %s", c.b, c.a)
	}
}

func TestKeyText(t *testing.T) {
	for _, c := range []struct{ shape, typed, key, shown string }{
		{String, `0x,"`, `0x,"`, `0x,"`},
		{"int16", "-1", "\x7f\xff", "-1"},
		{"uint8", " 255 ", "\xff", "255"},
		{"uint8", "0x0102", "\x01\x02", "0x0102"},
		{"uint8", "0x", "", "0x"},
		{"(A string, B int8)", "a b, 1", "a b\x00\x01\x81", "a b,1"},
		{"(A string, B string)", `"a,\x00" ,`, "a,\x00\xff\x00\x01\x00\x01", `"a,\x00",""`},
		{"(A string)", `"0x"`, "0x\x00\x01", `"0x"`},
		{"(A string)", "0x61", "a", "0x61"},
		{"(A [2]byte)", "AB-cd", "\xab\xcd", "abcd"},
		{"(A time)", "1970-01-01", "\x80\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00", "1970-01-01T00:00:00Z"},
		{"(A time)", "1970-01-01T01:00:01.000000002+01:00", "\x80\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x02", "1970-01-01T00:00:01.000000002Z"},
	} {
		s, _ := Parse(c.shape)
		key, err := s.Key(c.typed)
		require.NoError(t, err, c.typed)
		require.Equal(t, []byte(c.key), key, c.typed)
		require.Equal(t, c.shown, s.Format(key))
	}
}

func TestKeyErrors(t *testing.T) {
	s, _ := Parse("(A string, N int8, At time, ID [2]byte)")
	for text, want := range map[string]string{
		"a,1,2026-01-01,abcd,x": "with commas between fields",
		"a,128":                 "N must be a decimal integer in the range of int8",
		"a,1,noon":              "At must be a time",
		"a,1,2026-01-01,ab":     "ID must be 2 bytes",
		`"a`:                    "starts with a quote",
		`"a"b,1`:                "starts with a quote",
		"0xyz":                  "pairs of hexadecimal digits",
	} {
		_, err := s.Prefix(text)
		require.ErrorContains(t, err, want, text)
	}
	_, err := s.Key("a,1")
	require.ErrorContains(t, err, "with commas between fields")
	prefix, err := s.Prefix("a,1")
	require.NoError(t, err)
	require.Equal(t, "a\x00\x01\x81", string(prefix))
}

// FuzzShape uses its second input both as a key and as the text of a key.
func FuzzShape(f *testing.F) {
	f.Add("int64", "-42")
	f.Add("(A string, B uint16)", "a\x00\xff\x00\x01\x00\x07")
	f.Add("(A string, At time, ID [2]byte)", `"a,b",2026-01-31T12:00:00Z,abcd`)
	f.Add("(At time)", strings.Repeat("\xff", 12))
	f.Fuzz(func(t *testing.T, shape, input string) {
		s, _ := Parse(shape)
		require.True(t, Compatible(shape, shape))
		keys := [][]byte{[]byte(input)}
		typed, err := s.Key(input)
		if err == nil {
			keys = append(keys, typed)
		}
		for _, key := range keys {
			text := s.Format(key)
			again, err := s.Key(text)
			require.NoError(t, err)
			require.Equal(t, string(key), string(again))
			printable := utf8.ValidString(text) && !strings.ContainsFunc(text, func(r rune) bool { return !strconv.IsPrint(r) })
			require.True(t, printable || !s.Converts(), "%q", text)
		}
	})
}
