package console

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzParsePosition(f *testing.F) {
	f.Add("1767225600000:3:42")
	f.Add("-1:+0:")
	f.Fuzz(func(t *testing.T, s string) {
		if p, err := parsePosition(s); err == nil {
			again, err := parsePosition(p.String())
			require.NoError(t, err)
			require.Equal(t, p, again)
		}
	})
}
