package mirror

import (
	"time"

	"github.com/leatlog/leat/internal/wire/mirrorstate"
)

// WithWallClock replaces the wall clock for retention and DeleteAfter.
func WithWallClock(now func() time.Time) func(*Mirror) {
	return func(m *Mirror) { m.wall = func() mirrorstate.Time { return mirrorstate.Time(now().UnixMilli()) } }
}
