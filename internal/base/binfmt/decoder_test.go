package binfmt

import (
	"encoding/binary"
	"errors"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDecoderReadsFields(t *testing.T) {
	b := AppendUvarints([]byte{1, 0, 2, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0, 4}, math.MaxUint64, 300, 5, 6)
	b = AppendBytes(AppendBytes(binary.AppendVarint(b, math.MinInt64), []byte("key")), "text")
	d := NewDecoder(append(b, 2, 8, 9))
	require.Equal(t, []uint64{1, 2, 3, 4, math.MaxUint64, 300, 5, 6}, []uint64{
		uint64(d.Uint8()), uint64(d.Uint16()), uint64(d.Uint32()), d.Uint64(),
		d.Uvarint(), d.UvarintUpTo(300), d.ShortestUvarint(), uint64(d.Offset()),
	})
	require.Equal(t, int64(math.MinInt64), d.Varint())
	key := d.Bytes()
	require.Equal(t, "key", string(key))
	require.Equal(t, len(key), cap(key), "an append must not overwrite the input")
	require.Equal(t, "text", d.Text(4))
	require.Equal(t, 2, d.Count(1, 2))
	require.False(t, d.Done())
	require.Equal(t, []byte{8, 9}, d.Rest())
	require.True(t, d.Done())
	require.NoError(t, d.Finish())
}

func TestDecoderKeepsFirstFailure(t *testing.T) {
	class := errors.New("bad")
	for _, c := range []struct {
		input []byte
		read  func(*Decoder)
		want  string
	}{
		{[]byte{1}, func(d *Decoder) { d.Uint16() }, "truncated field"},
		{[]byte{1}, func(d *Decoder) { d.Take(-1) }, "truncated field"},
		{AppendUvarints(nil, math.MaxUint64, 1), func(d *Decoder) { d.Bytes() }, "truncated field"},
		{[]byte{0x80}, func(d *Decoder) { d.Varint() }, "truncated or overlong varint"},
		{AppendUvarints(nil, 1<<63), func(d *Decoder) { d.Offset() }, "truncated or overlong varint"},
		{[]byte{0x81, 0}, func(d *Decoder) { d.ShortestUvarint() }, "invalid varint"},
		{[]byte{2, 'a', 'b'}, func(d *Decoder) { d.Text(1) }, "string too long"},
		{[]byte{2, 0, 0}, func(d *Decoder) { d.Count(1, 1) }, "count exceeds its limit or the input size"},
		{[]byte{2, 0, 0}, func(d *Decoder) { d.Count(2, 9) }, "count exceeds its limit or the input size"},
		{[]byte{1}, func(d *Decoder) { d.Require(false) }, "invalid field"},
		{[]byte{1}, func(d *Decoder) { require.Error(t, d.Finish()) }, "trailing bytes"},
	} {
		d := NewDecoder(c.input).Wrapping(class)
		c.read(&d)
		require.True(t, d.Failed(), c.want)
		require.Zero(t, d.Uint8())
		require.ErrorIs(t, d.Err(), class)
		require.EqualError(t, d.Finish(), "bad: "+c.want)
	}
}
