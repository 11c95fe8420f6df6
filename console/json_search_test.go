package console

import (
	"bytes"
	"encoding/json"
	"net/url"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"github.com/tidwall/gjson"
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
		for part := range strings.SplitSeq(strings.TrimPrefix(search.path, "."), ".") {
			object, _ := want.(map[string]any)
			list, _ := want.([]any)
			if want, found = object[part]; !found {
				i, err := strconv.Atoi(part)
				if found = err == nil && i >= 0 && i < len(list) && part == strconv.Itoa(i); found {
					want = list[i]
				}
			}
		}
		if !found || search.path == "" {
			return
		}
		require.True(t, anyJSONAt(gjson.GetBytes(value, "..0"), search.path, func(v gjson.Result) bool {
			at, ok := decode([]byte(v.Raw))
			return ok && reflect.DeepEqual(want, at)
		}))
		if s, ok := want.(string); ok {
			require.True(t, got || s != text)
			escaped, err := json.Marshal(s)
			require.NoError(t, err)
			require.Equal(t, strings.Contains(s, text), containsUnescaped(escaped[1:len(escaped)-1], []byte(text)))
		}
	})
}

func TestFieldSearchIsExact(t *testing.T) {
	for _, tt := range []struct {
		value, name, text string
		want              bool
	}{
		{`{"id":42}`, "id", "42", true},
		{`{"id":"42"}`, "id", "42", true},
		{`{"id":"42"}`, "id", `"42"`, true},
		{`{"id":"\u00342"}`, "id", "42", true},
		{`{"id":42}`, "id", `"42"`, false},
		{`{"id":142}`, "id", "42", false},
		{`{"id":"420"}`, "id", "42", false},
		{`{"id":"4","n":42}`, "id", "42", false},
		{`{"id":{"n":42}}`, "id", "42", false},
		{`{"id":[7,42]}`, "id", "42", true},
		{`{"id":[7,142]}`, "id", "42", false},
		{`{"i":42,"ids":42}`, "id", "42", false},
		{`{"id":null}`, "id", "", true},
		{`{"id":42,}`, "id", "42", false},
		{`{"$id":42}`, "$id", "42", true},
		{`{"http.status":500}`, "http.status", "500", true},
		{`{"http.status":500}`, `$["http.status"]`, "500", true},
		{`{"http.status":500}`, "http", "", false},
		{`{"http":{"status":500}}`, "http.status", "500", true},
		{`{"http":{"status":200},"http.status":500}`, "http.status", "500", true},
		{`{"spans":[{"http.status":{"code":500}}]}`, "spans[0].http.status.code", "500", true},
	} {
		search := parseFilter(url.Values{"where": {"json"}, "name": {tt.name}, "text": {tt.text}})
		require.Equal(t, tt.want, search.matchJSON([]byte(tt.value)), "%+v", tt)
	}
}
