package tableapi

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/recordbatch"
)

// encode adds a row for each key until the page is full.
func encode(t testing.TB, b *Builder, keys ...string) []byte {
	for i, key := range keys {
		added, err := b.Add(int32(i), 7, 1000, []byte(key), []byte{}, []recordbatch.RecordHeader{{Key: "h"}})
		require.NoError(t, err)
		if !added {
			break
		}
	}
	var resp kmsg.DescribeProducersResponse
	b.Finish(&resp)
	field, ok := Field(&resp.UnknownTags)
	require.True(t, ok)
	return field
}

func TestPageLimits(t *testing.T) {
	for name, c := range map[string]struct {
		bytesMax int
		rowsMax  int64
		keys     []string
		rows     int
		more     bool
	}{
		"empty":                {1000, 0, nil, 0, false},
		"all fit":              {1000, 0, []string{"", "a", "b"}, 3, false},
		"bytes":                {100, 0, []string{"a", "b", "c"}, 2, true},
		"oversized first row":  {1, 0, []string{"a", "b"}, 1, true},
		"rows":                 {1000, 2, []string{"a", "b", "c"}, 2, true},
		"range ends with page": {1000, 2, []string{"a", "b"}, 2, false},
		"misplaced copy":       {1, 1, []string{"a", "a", "b"}, 2, true},
	} {
		page, err := ParsePage(encode(t, NewBuilder(c.bytesMax, c.rowsMax), c.keys...))
		require.NoError(t, err, name)
		require.Len(t, page.Rows, c.rows, name)
		require.Equal(t, c.more, page.More, name)
		for i, r := range page.Rows {
			require.Equal(t, Row{int32(i), recordbatch.Record{Offset: 7, Timestamp: 1000, Key: []byte(c.keys[i]), Value: []byte{}, NumHeaders: 1, RawHeaders: []byte{2, 'h', 1}}}, r, name)
		}
	}
	require.False(t, NewBuilder(1, 0).Interrupt(), "a client cannot continue after an empty page")
}

func TestParseRequestRejectsInvalidInput(t *testing.T) {
	for field, want := range map[string]string{
		``:                            "malformed",
		`{"op":"put","timeout_ms":1}`: `unknown operation "put"`,
		`{"op":"scan","timeout_ms":1,"where":"x"}`:       `unknown field "where"`,
		`{"op":"scan","timeout_ms":1,"limit":-1}`:        "limit -1",
		`{"op":"read_stream","timeout_ms":1,"after":-1}`: "invalid version -1",
		`{"op":"scan"}`:                        "timeout 0 ms",
		strings.Repeat(" ", requestBytesMax+1): "the limit is",
	} {
		_, err := ParseRequest([]byte(field))
		require.ErrorContains(t, err, want)
	}
}

// An earlier broker rejects a member that it does not know.
func TestRequestForRowsOmitsAfter(t *testing.T) {
	field, _ := Field(&(&Request{Op: Scan}).Kafka().(timedRequest).UnknownTags)
	require.NotContains(t, string(field), "after")
}

func FuzzParseRequest(f *testing.F) {
	f.Add([]byte(`{"op":"delete_stream","key":"YQ==","after":7,"timeout_ms":5}`))
	f.Add([]byte(`{"op":"scan","topic":"t","from":"YQ==","to":"","reverse":true,"limit":3,"timeout_ms":5}`))
	f.Add([]byte(`{"op":"get","key":"","timeout_ms":5}`))
	f.Fuzz(func(t *testing.T, field []byte) {
		r, err := ParseRequest(field)
		if err != nil {
			return
		}
		field, _ = Field(&r.Kafka().(timedRequest).UnknownTags)
		again, err := ParseRequest(field)
		require.NoError(t, err)
		require.Equal(t, r, again)
	})
}

func FuzzParsePage(f *testing.F) {
	field := encode(f, NewBuilder(100, 0), "a", "b", "c")
	for n := range len(field) + 1 {
		f.Add(field[:n])
	}
	f.Fuzz(func(t *testing.T, field []byte) {
		if page, err := ParsePage(field); err == nil {
			require.True(t, len(page.Rows) > 0 || !page.More, "a scan would not advance")
			require.Less(t, len(page.Rows)*recordbatch.HeaderSize, len(field))
		}
	})
}
