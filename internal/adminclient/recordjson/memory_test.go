//go:build !race

// The race detector makes sync.Pool drop buffers, so allocations cannot be counted under it.

package recordjson_test

import (
	"bufio"
	"io"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/adminclient/recordjson"
	"github.com/leatlog/leat/internal/test/alloctest"
)

// The line is six times the size of the value, and is never held in memory.
func TestWriteEscapesInPieces(t *testing.T) {
	r := &kgo.Record{Value: make([]byte, 4<<20)}
	const bound = 16 << 20
	require.Less(t, alloctest.Least(bound, func() { require.NoError(t, recordjson.Write(bufio.NewWriter(io.Discard), r)) }), uint64(bound))
}
