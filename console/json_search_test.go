package console

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
)

// FuzzJSONSearch compares the walk over bytes with encoding/json.
func FuzzJSONSearch(f *testing.F) {
	for _, seed := range [][3]string{
		{`{"a":{"b":[1, "x\"]", {"c" : null}]}}`, "a.b[2].c", "null"},
		{`{"a":"first","\u0061":"\ud83d\ude00\n\ud83d\/"} trailing`, "a", "😀\n"},
		{`[[],{},"\\",-1.5e3]`, "3", "1.5"},
		{`{"a":1,}`, "a", "1"},
		{`{"a":"` + strings.Repeat(`\t`, searchWindowBytes+10) + `needle"}`, "a", "needle"},
		{`{"a":"b"}`, "a.0", ""},
	} {
		f.Add([]byte(seed[0]), seed[1], seed[2])
	}
	f.Fuzz(func(t *testing.T, value []byte, name, text string) {
		search := filter{Where: "json", Text: text, text: []byte(text), path: parsePath(name)}
		got := search.matchJSON(value)
		if !looksLikeJSON(value) || !utf8.Valid(value) || !utf8.ValidString(name) {
			return
		}
		decode := func(b []byte) (v any, ok bool) {
			dec := json.NewDecoder(bytes.NewReader(b))
			dec.UseNumber()
			ok = dec.Decode(&v) == nil
			return v, ok
		}
		want, found := decode(value)
		for _, part := range search.path {
			object, _ := want.(map[string]any)
			list, _ := want.([]any)
			if want, found = object[part]; !found {
				i, err := strconv.Atoi(part)
				if found = err == nil && i >= 0 && i < len(list); found {
					want = list[i]
				}
			}
		}
		at, ok := decode(jsonAt(value, search.path))
		require.Equal(t, found, ok)
		require.Equal(t, want, at)
		if s, ok := want.(string); ok {
			require.Equal(t, strings.Contains(s, text), got)
		}
	})
}
