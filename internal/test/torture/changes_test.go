package torture

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"

	"github.com/leatlog/leat"
)

// mirror is a materialized view of tableClient.rows. One client at a time uses it.
type mirror struct {
	rows     map[rowKey]int64
	position leat.TablePosition

	changes, rebuilds int
}

// advanceMirror resumes the mirror for a random number of changes. Sometimes it compacts the table first.
func (c *tableClient) advanceMirror(ctx context.Context, rng *rand.Rand) error {
	if rng.IntN(20) == 0 {
		if _, err := c.rows.Topic().Untyped().Compact(ctx); err != nil {
			return err
		}
	}
	return c.follow(ctx, 1+rng.IntN(50))
}

// follow applies changes to the mirror until it is current, or it has applied limit elements.
func (c *tableClient) follow(ctx context.Context, limit int) error {
	m := &c.mirror
	if m.position.IsZero() {
		m.rows = make(map[rowKey]int64)
	}
	for change, err := range c.rows.All().Changes(ctx, m.position) {
		switch err = c.r.errOrKilled(c.l, err); {
		case errors.Is(err, leat.ErrWatchBehind):
			m.position = leat.TablePosition{}
			m.rebuilds++
		case errors.Is(err, leat.ErrInvalidPosition):
			c.violation("the mirror cannot resume: %v", err)
		}
		if err != nil {
			return err
		}
		switch m.position = change.Position; change.Kind {
		case leat.ChangePut:
			m.rows[change.Key] = change.Value
		case leat.ChangeDelete:
			delete(m.rows, change.Key)
		case leat.ChangeReady:
			return nil
		}
		m.changes++
		if limit--; limit == 0 {
			break
		}
	}
	return nil
}

// checkMirror returns an error unless the mirror catches up with the table. They can differ until the
// transactions with an unknown outcome have ended.
func (c *tableClient) checkMirror(ctx context.Context) error {
	if err := c.follow(ctx, math.MaxInt); err != nil {
		return err
	}
	rows, err := c.view(ctx, c.rows.All())
	want := make(map[rowKey]int64)
	for _, row := range rows {
		want[row.Key] = row.Value
	}
	if err == nil && !maps.Equal(c.mirror.rows, want) {
		return fmt.Errorf("the mirror has %v, and the table %v", c.mirror.rows, want)
	}
	return err
}
