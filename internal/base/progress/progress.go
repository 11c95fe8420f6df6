// Package progress reports the progress of an erasure, and waits for what it depends on.
package progress

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// The bounds of the pause between two checks of Await. They are in real time, which disks and peers follow.
const pauseMin, pauseMax = 2 * time.Millisecond, time.Second

// Reporter receives the name of the current step, and how many of its items are done.
type Reporter func(name string, done, total int)

// Await calls left until it returns nothing. left names the remaining items, and may work on them. Await fails if the
// names have not changed for patience.
func (report Reporter) Await(ctx context.Context, name string, patience time.Duration, left func() ([]string, error)) error {
	var (
		last    []string
		changed time.Time
		pause   time.Duration
	)
	for total := 0; ; {
		items, err := left()
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		if len(items) == 0 {
			return nil
		}
		total = max(total, len(items))
		report(name, total-len(items), total)
		slices.Sort(items)
		if !slices.Equal(items, last) {
			last, changed = items, time.Now()
		} else if time.Since(changed) >= patience {
			return fmt.Errorf("%s: no progress for %v: %s (%d left)", name, patience, items[0], len(items))
		}
		pause = base.NextDelay(pause, pauseMin, pauseMax)
		if err := base.Sleep(ctx, base.SystemClock{}, pause); err != nil {
			return err
		}
	}
}
