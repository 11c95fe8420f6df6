package produce

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
)

func TestMillisClockMatchesSystemClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newMillisClock(base.SystemClock{})
		for _, d := range []time.Duration{0, 1, 999_998, 1, 0, 1_700_000, 299_999, 1, time.Hour} {
			time.Sleep(d)
			got := c.now()
			require.Equal(t, time.Now().UnixMilli(), got.UnixMilli(), "after %d ns", d)
			require.False(t, got.After(time.Now()))
		}
	})
}
