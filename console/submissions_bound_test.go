package console

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSubmissionsAreBounded(t *testing.T) {
	var s submissions
	r := httptest.NewRequest(http.MethodPost, "/", nil)
	const most = submissionsBytesMax / submissionBytes
	for i := range 2 * most {
		require.NoError(t, s.runOnce(httptest.NewRecorder(), r, strconv.Itoa(i), func(w http.ResponseWriter, r *http.Request) error { return redirect(w, r, "topics") }))
	}
	require.Less(t, len(s.byKey), most)
	require.Greater(t, len(s.byKey), most/2)
}
