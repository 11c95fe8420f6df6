package keyshape

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCheck(t *testing.T) {
	for _, tt := range []struct {
		shape, key string
		valid      bool
	}{
		{"", "any", true},
		{"string", "\xff", true},
		{"json", `{"a":1}`, true},
		{"json", "ann", false},
		{"json", "", false},
		{"int16", "42", true},
		{"int16", "4", false},
		{"int16", "421", false},
		{"int16", "", false},
		{"float32", "\x80\x00\x00\x00", true},
		{"float32", "\x7f\xff\xff\xff", false}, // -0
		{"float32", "\xff\xff\xff\xff", false}, // NaN
		{"(S string, N int8)", "a\x00\xffb\x00\x01n", true},
		{"(S string, N int8)", "\x00\x01\x00", true},
		{"(S string, N int8)", "a\x00b\x00\x01n", false},
		{"(S string, N int8)", "a\x00\x00\x01n", false},
		{"(S string, N int8)", "a\x00\x01", false},
		{"(S string)", "ann", false},
		{"(At time)", "\xff\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00", true}, // a year that has no text
		{"(At time)", "twelve bytes", false},
	} {
		shape, _ := Parse(tt.shape)
		require.Equal(t, tt.valid, shape.Check([]byte(tt.key)) == nil, "%s %q", tt.shape, tt.key)
	}
}
