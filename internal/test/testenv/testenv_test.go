package testenv

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLevels(t *testing.T) {
	for soak, want := range map[string]int{"": 1, "1": 100} {
		t.Setenv(soakEnv, soak)
		require.Equal(t, want, Size(1, 100))
		ran := false
		t.Run("soak only", func(t *testing.T) {
			SoakOnly(t, "example")
			ran = true
		})
		require.Equal(t, soak != "", ran)
	}
}

func TestSeed(t *testing.T) {
	for text, want := range map[string]uint64{"": 1, "7": 7} {
		t.Setenv(seedEnv, text)
		require.Equal(t, want, Seed())
	}
	for _, text := range []string{"0", "-1", "x"} {
		t.Setenv(seedEnv, text)
		require.Panics(t, func() { Seed() }, text)
	}
}
