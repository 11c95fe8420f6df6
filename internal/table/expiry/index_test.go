package expiry

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestIndexMergesNestedSpan(t *testing.T) {
	x := index{{from: 0, to: 100, due: 9}, {from: 10, to: 20, due: 5}}
	x.merge(0)
	require.Equal(t, index{{from: 0, to: 100, due: 5}}, x)
}
