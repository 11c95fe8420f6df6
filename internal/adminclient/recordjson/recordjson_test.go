package recordjson_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/adminclient/recordjson"
)

func TestWriteThenParse(t *testing.T) {
	at := time.UnixMilli(1_700_000_000_123).UTC()
	for _, r := range []kgo.Record{
		{Topic: "t", Partition: 3, Offset: 9, Timestamp: at, Key: []byte("k"), Value: []byte("<a> & é\n")},
		{Topic: "t", Timestamp: at, Key: []byte{}, Value: []byte{0xff, 0}, Headers: []kgo.RecordHeader{{Key: "h", Value: []byte{0xfe}}, {Key: "none"}}},
		{Topic: "t", Timestamp: at},
	} {
		line := write(t, &r)
		require.Contains(t, string(line), `"headers":[`)
		got, err := recordjson.Parse(line)
		require.NoError(t, err, string(line))
		want := r
		want.Topic, want.Offset = "", 0 // Parse ignores both
		require.Equal(t, &want, got, string(line))

		line, err = recordjson.AppendContent(nil, &r)
		require.NoError(t, err)
		got, err = recordjson.Parse(line)
		require.NoError(t, err, string(line))
		require.Equal(t, &kgo.Record{Partition: -1, Key: r.Key, Value: r.Value, Headers: r.Headers}, got, string(line))
	}
}

func write(t *testing.T, r *kgo.Record) []byte {
	var b bytes.Buffer
	w := bufio.NewWriter(&b)
	require.NoError(t, recordjson.Write(w, r))
	require.NoError(t, w.Flush())
	return b.Bytes()
}

// Characters of each length straddle the boundaries of the pieces at each position.
func TestWriteMatchesEncodingJSON(t *testing.T) {
	at := time.UnixMilli(1_700_000_000_123).UTC()
	for shift := range 12 {
		text := strings.Repeat("a", shift) + strings.Repeat("\x00é€😀<\"", 6000)
		r := &kgo.Record{Topic: "t", Timestamp: at, Key: []byte(text + "\xff"), Value: []byte(text), Headers: []kgo.RecordHeader{{Key: text + "\x80"}, {Value: []byte{}}}}
		var want bytes.Buffer
		enc := json.NewEncoder(&want)
		enc.SetEscapeHTML(false)
		require.NoError(t, enc.Encode(recordjson.Record{Topic: "t", Partition: &r.Partition, Offset: &r.Offset, Timestamp: &at,
			KeyBase64: r.Key, Value: &text, Headers: []recordjson.Header{{Key: r.Headers[0].Key}, {Value: new("")}}}))
		require.True(t, bytes.Equal(want.Bytes(), write(t, r)), "shift %d", shift)
	}
}

func TestParseTimestampSeparators(t *testing.T) {
	want := time.Date(2026, 1, 2, 3, 4, 5, 678e6, time.UTC)
	for _, separator := range []string{"T", "t", " "} {
		for _, clock := range []string{"03:04:05.678Z", "03:04:05.678z", "04:04:05.678000+01:00"} {
			r, err := recordjson.Parse([]byte(`{"value":"","timestamp":"2026-01-02` + separator + clock + `"}`))
			require.NoError(t, err)
			require.True(t, want.Equal(r.Timestamp), r.Timestamp)
		}
	}
	r, err := recordjson.Parse([]byte(`{"value":"","timestamp":null}`))
	require.NoError(t, err)
	require.Zero(t, r.Timestamp)
	for _, bad := range []string{`""`, `12345678901234`, `"2026-01-02 "`, `"2026-01-02 03:04:05"`, `"2026-01-02  03:04:05Z"`} {
		_, err := recordjson.Parse([]byte(`{"value":"","timestamp":` + bad + `}`))
		require.Error(t, err, bad)
	}
}

func TestParseRejectsInvalidInput(t *testing.T) {
	for line, want := range map[string]string{
		`{"key":"a"}`:                     "has no value",
		`{"key":"a","value_base64":null}`: "has no value",
		`{}`:                              "has no value",
		`null`:                            "is not a JSON object",
		`{"value":"a","value":null}`:      "value appears twice",
		`{"value":{"a":1}}`:               "value must be a string or null",
		"{\"value\":\"\xe9\"}":            "is not UTF-8",
		`{"value":"a"} {}`:                "more than one JSON value",
		`{"value":"a"},`:                  "other text after its object",
		`[{"value":"a"}]`:                 "starts a JSON array",
		` [`:                              "starts a JSON array",
		`{`:                               "pretty-printed",
		`{"value":"a",`:                   "pretty-printed",
		`ada,lamp`:                        "is not a JSON object",
		`{"valeu":"a"}`:                   `unknown field "valeu"`,
		`{"key":"a","key_base64":"Yg=="}`: "both key and key_base64",
		`{"value":"\ud83d"}`:              "unpaired surrogate",
		`{"partition":-1}`:                "must not be negative",
		`{"headers":[{"key":"h","value":"a","value_base64":"Yg=="}]}`: `header "h": has both`,
	} {
		_, err := recordjson.Parse([]byte(line))
		require.ErrorContains(t, err, want, line)
	}
}
