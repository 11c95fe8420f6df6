package table

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"math"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
)

// everyField has a field of each type that TupleCodec supports.
type everyField struct {
	Name  string
	Small int8
	At    time.Time
	ID    [2]byte
	Count uint
	Note  string
}

func (a everyField) compare(b everyField) int {
	return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Small, b.Small), a.At.Compare(b.At),
		bytes.Compare(a.ID[:], b.ID[:]), cmp.Compare(a.Count, b.Count), cmp.Compare(a.Note, b.Note))
}

func encoded[T any](t testing.TB, c leat.Codec[T], v T) []byte {
	t.Helper()
	b, err := c.Encode(v)
	require.NoError(t, err)
	back, err := c.Decode(b)
	require.NoError(t, err)
	require.Equal(t, v, back)
	return b
}

// Users have stored these bytes, so they must never change.
func TestCodecFormats(t *testing.T) {
	for _, c := range []struct {
		got  []byte
		want string
	}{
		{encoded(t, leat.StringCodec(), "a\x00"), "6100"},
		{encoded(t, leat.BytesCodec(), []byte{0xff}), "ff"},
		{encoded(t, leat.JSONCodec[[]int](), []int{1}), "5b315d"},
		{encoded(t, leat.IntCodec[int8](), -128), "00"},
		{encoded(t, leat.IntCodec[int16](), -1), "7fff"},
		{encoded(t, leat.IntCodec[int32](), 1), "80000001"},
		{encoded(t, leat.IntCodec[int64](), math.MaxInt64), "ffffffffffffffff"},
		{encoded(t, leat.IntCodec[int](), -2), "7ffffffffffffffe"},
		{encoded(t, leat.IntCodec[time.Duration](), 0), "8000000000000000"},
		{encoded(t, leat.IntCodec[uint8](), 200), "c8"},
		{encoded(t, leat.IntCodec[uint16](), 258), "0102"},
		{encoded(t, leat.IntCodec[uint32](), 1), "00000001"},
		{encoded(t, leat.IntCodec[uint64](), math.MaxUint64), "ffffffffffffffff"},
		{encoded(t, leat.IntCodec[uint](), 1), "0000000000000001"},
		{encoded(t, leat.IntCodec[uintptr](), 1), "0000000000000001"},
		{encoded(t, leat.TupleCodec[everyField](), everyField{"a\x00b", -1, time.Unix(-1, 2).UTC(), [2]byte{3, 4}, 5, ""}),
			"6100ff620001 7f 7fffffffffffffff00000002 0304 0000000000000005 0001"},
	} {
		require.Equal(t, strings.ReplaceAll(c.want, " ", ""), hex.EncodeToString(c.got))
	}
}

func checkIntOrder[T int8 | int16 | int32 | int64 | int | uint8 | uint16 | uint32 | uint64 | uint](t *testing.T) {
	c := leat.IntCodec[T]()
	var values []T
	for shift := 0; shift < 64; shift += 8 {
		for _, n := range []uint64{1 << shift, 0x80 << shift} {
			values = append(values, T(n), T(n-1), T(-n))
		}
	}
	keys := make([][]byte, len(values))
	for i, a := range values {
		keys[i] = encoded(t, c, a)
		for j, b := range values[:i] {
			require.Equal(t, cmp.Compare(a, b), bytes.Compare(keys[i], keys[j]), "%T: %v and %v", a, a, b)
		}
	}
	for _, b := range [][]byte{nil, keys[0][1:], append(keys[0], 0)} {
		_, err := c.Decode(b)
		require.ErrorContains(t, err, "bytes, want")
	}
}

func TestIntCodecPreservesOrder(t *testing.T) {
	for _, check := range []func(*testing.T){
		checkIntOrder[int8], checkIntOrder[int16], checkIntOrder[int32], checkIntOrder[int64], checkIntOrder[int],
		checkIntOrder[uint8], checkIntOrder[uint16], checkIntOrder[uint32], checkIntOrder[uint64], checkIntOrder[uint],
	} {
		check(t)
	}
}

func oneOf[T any](rnd *rand.Rand, values ...T) T { return values[rnd.IntN(len(values))] }

// awkwardStrings are prefixes of each other, and contain the bytes of TupleCodec's escapes.
var awkwardStrings = []string{"", "\x00", "\x00\x01", "\x00\xff", "a", "a\x00", "a\x01", "ab", "\xff"}

func TestTupleCodecPreservesOrder(t *testing.T) {
	rnd := rand.New(rand.NewPCG(testenv.Seed(), 0))
	c := leat.TupleCodec[everyField]()
	values, keys := make([]everyField, 600), make([][]byte, 600)
	for i := range values {
		a := everyField{
			oneOf(rnd, awkwardStrings...), oneOf[int8](rnd, -128, -1, 127),
			oneOf(rnd, time.Time{}, time.Unix(0, -1), time.Unix(0, 0), time.Unix(0, 1), time.Unix(1<<40, 0)).UTC(),
			oneOf(rnd, [2]byte{0, 255}, [2]byte{1, 0}), oneOf[uint](rnd, 0, math.MaxUint), oneOf(rnd, awkwardStrings...),
		}
		values[i], keys[i] = a, encoded(t, c, a)
		for j, b := range values[:i] {
			if a.compare(b) != bytes.Compare(keys[i], keys[j]) {
				t.Fatalf("%#v and %#v change their order as %x and %x", a, b, keys[i], keys[j])
			}
		}
	}
	now := time.Now()
	elsewhere, err := c.Encode(everyField{At: now.In(time.FixedZone("", 3600))})
	require.NoError(t, err)
	require.Equal(t, encoded(t, c, everyField{At: now.UTC()}), elsewhere, "an instant has one encoding")
}

func TestTupleCodecRejectsMalformedKeys(t *testing.T) {
	type key struct {
		Name string
		At   time.Time
	}
	for input, want := range map[string]string{
		"":                               "field Name: string is not terminated",
		"6100":                           "field Name: string is not terminated",
		"610002":                         "field Name: string has the invalid escape sequence 00 02",
		"61000180":                       "field At: got 1 bytes, want 12",
		"61000180000000000000003b9aca00": "field At: time has 1000000000 nanoseconds",
		"00018000000000000000000000000a": "1 bytes after the last field",
	} {
		b, err := hex.DecodeString(input)
		require.NoError(t, err)
		got, err := leat.TupleCodec[key]().Decode(b)
		require.EqualError(t, err, want)
		require.Zero(t, got)
	}
}

func checkInvalidCodec[T any](t *testing.T, c leat.Codec[T], want string) {
	t.Helper()
	_, decoding := c.Decode(nil)
	_, encoding := c.Encode(*new(T))
	require.Equal(t, decoding, encoding)
	_, ok := errors.AsType[*leat.ConfigError](encoding)
	require.True(t, ok, "%v", encoding)
	require.ErrorContains(t, encoding, want)
}

func TestInvalidCodec(t *testing.T) {
	type flag struct{ Paid bool }
	type hidden struct{ _ string }
	checkInvalidCodec(t, leat.Codec[int]{}, "must have an encode and a decode function")
	checkInvalidCodec(t, leat.NewCodec(leat.StringCodec().Encode, nil), "must have an encode and a decode function")
	checkInvalidCodec(t, leat.TupleCodec[*everyField](), "must be a struct")
	checkInvalidCodec(t, leat.TupleCodec[struct{}](), "at least one field")
	checkInvalidCodec(t, leat.TupleCodec[flag](), "flag.Paid")
	checkInvalidCodec(t, leat.TupleCodec[hidden](), "hidden._")
}

// checkCanonical checks that b is the only encoding of its value. Otherwise a table could have two
// rows with the same typed key.
func checkCanonical[T any](t *testing.T, c leat.Codec[T], b []byte) {
	if v, err := c.Decode(b); err == nil {
		require.Equal(t, b, encoded(t, c, v))
	}
}

func FuzzKeyCodecs(f *testing.F) {
	f.Add(encoded(f, leat.TupleCodec[everyField](), everyField{Name: "a\x00", Note: "b"}))
	f.Add([]byte("12345678"))
	f.Add([]byte{0, 1})
	f.Fuzz(func(t *testing.T, b []byte) {
		checkCanonical(t, leat.TupleCodec[everyField](), b)
		checkCanonical(t, leat.IntCodec[int](), b)
		checkCanonical(t, leat.IntCodec[int16](), b)
		checkCanonical(t, leat.IntCodec[uint32](), b)
	})
}
