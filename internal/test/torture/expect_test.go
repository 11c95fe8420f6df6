package torture

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"

	"github.com/leatlog/leat"
)

// chainTable has one partition and one key, so ExpectRow and ExpectPartition guard the same sequence.
const (
	chainTable = "chain"
	chainKey   = "head"
)

// chainLink is a record of chainTable. It names its predecessor, because markers and aborted records
// leave gaps in the offsets.
type chainLink struct {
	ID       int64
	Previous leat.Offset
}

// appendLink appends to the chain if its head is still the last one reported.
func (c *tableClient) appendLink(ctx context.Context, rng *rand.Rand) error {
	c.mu.Lock()
	link, byRow := chainLink{c.lastID.Add(1), c.head}, rng.IntN(2) == 0
	c.mu.Unlock()
	stored, err := c.update(ctx, func(tx *leat.Tx) (err error) {
		if byRow {
			err = c.chain.ExpectRowTx(tx, chainKey, link.Previous)
		} else {
			err = tx.ExpectPartition(leat.TopicPartition{Topic: chainTable}, link.Previous)
		}
		if err != nil {
			return err
		}
		return c.chain.PutTx(tx, chainKey, link)
	})
	c.mu.Lock()
	defer c.mu.Unlock()
	var conflict *leat.ConflictError
	switch {
	case err == nil:
		c.head, c.links[link.ID] = stored[0].Offset, stored[0].Offset
	case errors.As(err, &conflict):
		c.head, c.links[link.ID] = conflict.Actual, leat.NoOffset
	case !errors.Is(err, leat.ErrOutcomeUnknown):
		c.links[link.ID] = leat.NoOffset
	}
	return err
}

// checkChain checks that each link follows the one that it expected, at the offset that its call
// returned. It returns an error if an acknowledged link is missing.
func (c *tableClient) checkChain(ctx context.Context) error {
	records, err := readTyped(ctx, c.l, c.chain.Topic())
	if err != nil {
		return err
	}
	missing, previous := maps.Clone(c.links), leat.NoOffset
	for _, rec := range records {
		if rec.Value.Previous != previous {
			c.violation("link %+v at offset %d follows offset %d", rec.Value, rec.Offset, previous)
		}
		if returned, known := c.links[rec.Value.ID]; known && returned != rec.Offset {
			c.violation("link %+v is at offset %d, but its call returned %d", rec.Value, rec.Offset, returned)
		}
		previous = rec.Offset
		delete(missing, rec.Value.ID)
	}
	maps.DeleteFunc(missing, func(_ int64, at leat.Offset) bool { return at == leat.NoOffset })
	if len(missing) > 0 {
		return fmt.Errorf("missing links and their offsets: %v", missing)
	}
	return nil
}
