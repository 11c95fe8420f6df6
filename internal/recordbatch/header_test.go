package recordbatch

import (
	"encoding/binary"
	"math"
	"testing"

	"github.com/stretchr/testify/require"
)

// With the prefix, the largest length overflows a 32-bit int.
func TestParseHeaderRejectsLargestLength(t *testing.T) {
	b := make([]byte, HeaderSize)
	b[posMagic] = byte(Magic)
	binary.BigEndian.PutUint32(b[posBatchLength:], math.MaxInt32)
	_, err := ParseHeader(b)
	require.ErrorContains(t, err, "invalid batch length")
}
