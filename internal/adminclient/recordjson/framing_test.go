package recordjson

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
)

// registry decodes the payloads of some schema ids to fixed text.
type registry map[int32]string

func (r registry) Decode(_ context.Context, id int32, _ []byte) ([]byte, error) {
	if text, ok := r[id]; ok {
		return []byte(text), nil
	}
	return nil, errors.New("unknown id")
}

func TestDecode(t *testing.T) {
	known := registry{7: `"decoded"`, 8: "{", 1 << 30: "1"}
	for name, c := range map[string]struct {
		registry  Registry
		in        string
		id        int32
		json, err string
	}{
		"empty":                  {in: ""},
		"text":                   {in: `{"a":1}`},
		"int32":                  {registry: known, in: "\x00\x00\x00\x07"},
		"small int64":            {registry: known, in: "\x00\x00\x00\x00\x00\x00\x00\x07"},
		"Unix milliseconds":      {registry: known, in: "\x00\x00\x01\x9b\x76\xda\xa8\x00"},
		"int64 that ends in {}":  {in: "\x00\x00\x00\x00\x01 {}"},
		"zeros":                  {registry: known, in: "\x00\x00\x00\x00\x00\x00\x00\x00\x00"},
		"UTF-16":                 {registry: known, in: "\x00h\x00e\x00l\x00l\x00o"},
		"negative id":            {registry: known, in: "\x00\xff\xff\xff\xff{}"},
		"JSON":                   {in: "\x00\x00\x00\x00\x07" + `{"a":1}`, id: 7, json: `{"a":1}`},
		"JSON of an unknown id":  {registry: known, in: "\x00\x00\x00\x00\x09[1, 2]", id: 9, json: "[1, 2]"},
		"truncated JSON":         {in: "\x00\x00\x00\x00\x07" + `{"a":`, id: 7, err: "schema id 7: no schema registry is set"},
		"JSON that is not UTF-8": {in: "\x00\x00\x00\x00\x07[\"\xff\"]", id: 7, err: "no schema registry"},
		"decoded":                {registry: known, in: "\x00\x00\x00\x00\x07", id: 7, json: `"decoded"`},
		"decoded eight bytes":    {registry: known, in: "\x00\x00\x00\x00\x07\x04k1", id: 7, json: `"decoded"`},
		"decoded high id":        {registry: known, in: "\x00\x40\x00\x00\x00\x02", id: 1 << 30, json: "1"},
		"unknown id":             {registry: known, in: "\x00\x00\x00\x00\x09\x02", id: 9, err: "may be in Confluent's framing with schema id 9: unknown id"},
		"faulty registry":        {registry: known, in: "\x00\x00\x00\x00\x08\x02", id: 8, err: "not valid JSON"},
	} {
		got := Decode(t.Context(), c.registry, []byte(c.in))
		require.Equal(t, c.id, got.SchemaID, name)
		require.Equal(t, c.json, string(got.JSON), name)
		if c.err == "" {
			require.NoError(t, got.Err, name)
		} else {
			require.ErrorContains(t, got.Err, c.err, name)
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x00\x07" + `{"a":1}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		got := Decode(t.Context(), nil, b)
		require.Equal(t, got.SchemaID > 0, (got.JSON != nil) != (got.Err != nil))
		require.True(t, got.JSON == nil || json.Valid(got.JSON) && bytes.Equal(got.JSON, b[headerBytes:]))
	})
}
