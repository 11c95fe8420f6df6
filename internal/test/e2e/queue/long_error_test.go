package queue

import (
	"errors"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

func TestLongErrorKeepsItsEnd(t *testing.T) {
	onBothEngines(t, ordered, func(x *queueTest) {
		long := errors.New("sending the mail: " + strings.Repeat("é", 2000) + ": connection refused")
		x.produce(jobRecord("retrying"), jobRecord("dead"))
		w := x.worker("q", "t")
		taken := x.take(w, "retrying", "dead")
		require.NoError(x, w.Finish(x.ctx, leat.RetryAfter(time.Hour, long), taken[0]))
		require.NoError(x, w.Finish(x.ctx, leat.Reject(long), taken[1]))
		jobs := x.jobs("")
		require.Len(x, jobs, 2)
		for _, j := range jobs {
			require.Regexp(x, "^sending the mail: é+ … é+: connection refused$", j.LastError)
			require.LessOrEqual(x, len(j.LastError), 256)
			require.True(x, utf8.ValidString(j.LastError))
		}
	})
}
