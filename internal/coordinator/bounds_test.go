package coordinator

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func TestFailedBoundsLookupIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var logged strings.Builder
		var online atomic.Bool
		w := newWorld(t, func(o *Options) {
			o.Logger = slog.New(slog.NewTextHandler(&logged, nil))
			o.GroupSettings = func(string) GroupSettings {
				return GroupSettings{OffsetsRetention: time.Minute, KeepProgramOffsets: true}
			}
			o.Bounds = func(context.Context, TopicID, int32) (start, end base.Offset, err error) {
				if !online.Load() {
					err = errors.New("no leader")
				}
				return 0, 1, err
			}
		})
		w.topics.set("t", 2)
		_, err := w.c.CommitOffsets(t.Context(), CommitRequest{Group: "g", Epoch: -1, Offsets: []OffsetCommit{{Topic: "t"}, {Topic: "t", Partition: 1}}})
		require.NoError(t, err)
		time.Sleep(time.Hour)
		online.Store(true)
		time.Sleep(time.Hour)
		w.close(t)
		require.Equal(t, 1, strings.Count(logged.String(), `msg="partition bounds lookup failed; committed offsets are kept" topic=t`))
		require.Equal(t, 1, strings.Count(logged.String(), "resolved: partition bounds lookup failed"))
		require.NotContains(t, logged.String(), "committed offsets expired")
	})
}
