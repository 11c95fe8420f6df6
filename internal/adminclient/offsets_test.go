package adminclient

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestLag(t *testing.T) {
	for name, tt := range map[string]struct{ committed, start, end, want int64 }{
		"committed":              {12, 10, 20, 8},
		"not committed":          {-1, 10, 20, 10},
		"deleted by retention":   {3, 10, 20, 10},
		"committed past the end": {25, 10, 20, 0},
		"unknown start":          {12, -1, 20, -1},
		"unknown end":            {12, 10, -1, -1},
	} {
		assert.Equal(t, tt.want, Lag(tt.committed, tt.start, tt.end), name)
	}
}
