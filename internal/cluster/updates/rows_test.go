package updates

import (
	"encoding/json"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

// A leader of an earlier version answers every request in ascending order. It may take over between
// two pages.
func TestReverseScanRejectsPageOfEarlierVersion(t *testing.T) {
	const (
		descending = `{"rows":[{"key":"eg==","value":""}],"next":"eg==","newest":2,"reverse":true}`
		earlier    = `{"rows":[{"key":"YQ==","value":""},{"key":"Yg==","value":""}],"next":null,"newest":2}`
	)
	for _, c := range []struct {
		reverse bool
		pages   []string
		want    string
		err     error
	}{
		{pages: []string{earlier}, want: "ab"},
		{reverse: true, pages: []string{earlier}, err: errors.ErrUnsupported},
		{reverse: true, pages: []string{descending, earlier}, want: "z", err: errors.ErrUnsupported},
	} {
		var got []byte
		var last error
		for row, err := range pagedRows(store.KeyRange{Reverse: c.reverse}, func(rowsRequest) (page rowsReply, err error) {
			err, c.pages = json.Unmarshal([]byte(c.pages[0]), &page), c.pages[1:]
			return page, err
		}) {
			got, last = append(got, row.Key...), err
		}
		require.Equal(t, c.want, string(got))
		require.ErrorIs(t, last, c.err)
	}
}

// A row with arbitrary bytes survives the wire encoding.
func TestWireRowRoundTrip(t *testing.T) {
	row := store.Row{Key: []byte{0xff}, Value: []byte{}, Offset: 7, Timestamp: 9,
		Headers: []recordbatch.RecordHeader{{Key: "\xfe", Value: []byte{0xff}}, {Key: "", Value: nil}, {Key: "h", Value: []byte{}}}}
	b, err := json.Marshal(newWireRow(&row))
	require.NoError(t, err)
	var far wireRow
	require.NoError(t, json.Unmarshal(b, &far))
	require.Equal(t, row, far.row())
}
