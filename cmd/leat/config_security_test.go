package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

func TestParseJAAS(t *testing.T) {
	t.Parallel()
	module, options, err := settings.ParseJAAS(`/* users */ a.B Required user_a = "x y;=\"\\\t\101\q" user_b='' c=d c=e; // end`)
	require.NoError(t, err)
	require.Equal(t, "a.B", module)
	require.Equal(t, []settings.LoginOption{{Name: "user_a", Value: "x y;=\"\\\tAq"}, {Name: "user_b", Value: ""}, {Name: "c", Value: "e"}}, options)
	for _, bad := range []string{"", ";", "a.B;", "a.B always;", "a.B required", "a.B required x;", "a.B required x=;", "a.B required; c.D required;"} {
		_, _, err := settings.ParseJAAS(bad)
		require.ErrorIs(t, err, settings.ErrJAAS, bad)
	}
}

func FuzzParseJAAS(f *testing.F) {
	f.Add(`a.B required user_a="x\"\101" /* c */ b=c;`)
	f.Fuzz(func(t *testing.T, text string) {
		if _, _, err := settings.ParseJAAS(text); err == nil {
			require.Contains(t, text, ";")
		}
	})
}
