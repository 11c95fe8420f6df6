package goroutine

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestCurrent(t *testing.T) {
	t.Parallel()
	here := Current()
	require.NotZero(t, here)
	require.Equal(t, here, Current())
	there := make(chan ID)
	go func() { there <- Current() }()
	require.NotContains(t, []ID{0, here}, <-there)
}
