package updates

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// A row with arbitrary bytes survives the wire encoding.
func TestWireRowRoundTrip(t *testing.T) {
	row := storetype.Row{Key: []byte{0xff}, Value: []byte{}, Offset: 7, Timestamp: 9,
		Headers: []recordbatch.RecordHeader{{Key: "\xfe", Value: []byte{0xff}}, {Key: "", Value: nil}, {Key: "h", Value: []byte{}}}}
	b, err := json.Marshal(newWireRow(&row))
	require.NoError(t, err)
	var far wireRow
	require.NoError(t, json.Unmarshal(b, &far))
	require.Equal(t, row, far.row())
}
