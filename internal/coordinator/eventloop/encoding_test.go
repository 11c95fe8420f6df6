package eventloop

import (
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEncodingRoundTrip(t *testing.T) {
	var field, e Encoder
	field.Compact("inside")
	e.Int8(-1)
	e.Int16(math.MinInt16)
	e.Int32(math.MaxInt32)
	e.Int64(math.MinInt64)
	e.Uvarint(min(math.MaxUint32, math.MaxInt))
	e.UUID([16]byte{15: 1})
	for _, s := range []string{"", "text"} {
		e.Text(s)
		e.NullableText(s)
		e.Compact(s)
		e.NullableCompact(s)
		e.Bytes([]byte(s))
	}
	e.Uvarint(3)
	e.Tag16(1, 7)
	e.Tag64(3, 8)
	e.Uvarint(10000)
	e.Uvarint(len(field))
	e = append(e, field...)

	read := func(b []byte) (*Decoder, map[int]any) {
		d, tags := NewDecoder(b), make(map[int]any)
		got := []any{d.Int8(), d.Int16(), d.Int32(), d.Int64(), d.Uvarint(), d.UUID()}
		for range 2 {
			got = append(got, d.Text(), d.NullableText(), d.Compact(), d.NullableCompact(), string(d.Bytes()))
		}
		d.Tags(func(tag int, field *Decoder) {
			switch tag {
			case 1:
				tags[tag] = field.Int16()
			case 10000:
				tags[tag] = field.Compact()
			}
		})
		if d.Err() == nil {
			require.Equal(t, []any{int8(-1), int16(math.MinInt16), int32(math.MaxInt32), int64(math.MinInt64), min(math.MaxUint32, math.MaxInt), [16]byte{15: 1},
				"", "", "", "", "", "text", "text", "text", "text", "text"}, got)
		}
		return d, tags
	}
	d, tags := read(e)
	require.NoError(t, d.End())
	require.Equal(t, map[int]any{1: int16(7), 10000: "inside"}, tags)
	for n := range e {
		d, _ = read(e[:n])
		require.Error(t, d.End(), "cut to %d bytes", n)
	}
	d, _ = read(append(e, 0))
	require.ErrorContains(t, d.End(), "1 trailing bytes")
}

// A count that exceeds the remaining input is rejected before any allocation.
func TestCountsAreChecked(t *testing.T) {
	for name, read := range map[string]func(*Decoder) int{
		"array":          func(d *Decoder) int { return d.Count(4) },
		"array, int32":   func(d *Decoder) int { return d.Count32(4) },
		"tags":           func(d *Decoder) int { d.Tags(nil); return 0 },
		"string":         func(d *Decoder) int { return len(d.Compact()) },
		"bytes":          func(d *Decoder) int { return len(d.Bytes()) },
		"bytes, compact": func(d *Decoder) int { return len(d.CompactBytes()) },
	} {
		for _, in := range [][]byte{{0x7f, 0xff, 0xff, 0xff, 0x07}, {0xff, 0xff, 0xff, 0xff, 0x0f}, {0xff, 0xff, 0xff, 0xff, 0xff, 0xff}} {
			d := NewDecoder(in)
			require.Zero(t, read(d), name)
			require.Error(t, d.End(), "%s of %x", name, in)
		}
	}
}

func TestNull(t *testing.T) {
	d := NewDecoder([]byte{0xff, 0xff, 1})
	require.False(t, d.Null(0))
	require.True(t, d.Null(0xff, 0xff))
	require.False(t, d.Null(0xff, 0xff))
	require.EqualValues(t, 1, d.Int8())
	require.NoError(t, d.End())
}
