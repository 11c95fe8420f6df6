package torture

import (
	"context"
	"errors"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"

	"github.com/leatlog/leat"
)

// rowKey is a key of the table that the accounts, the slots and the counters share.
type rowKey struct {
	Kind   string
	Number int
}

type tableRow = leat.TypedRecord[rowKey, int64]

const (
	tableAccounts = 6
	slotsMax      = 3
	// incrementers is the number of concurrent increments on a node, enough to share a commit.
	incrementers = 3
)

// add adds to a row. A missing row counts as 0.
func (c *tableClient) add(tx *leat.Tx, key rowKey, amount int64) error {
	value, _, err := c.rows.GetTx(tx, key)
	if err != nil {
		return err
	}
	return c.rows.PutTx(tx, key, value+amount)
}

// view scans a range in a View.
func (c *tableClient) view(ctx context.Context, keys leat.TypedRange[rowKey, int64]) (rows []tableRow, err error) {
	err = c.l.View(ctx, func(tx *leat.Tx) (err error) {
		rows, err = collectAll(keys.ScanTx(tx))
		return err
	})
	return rows, c.r.errOrKilled(c.l, err)
}

// transfer moves an amount between two accounts.
func (c *tableClient) transfer(ctx context.Context, rng *rand.Rand) error {
	pick, amount := rng.Perm(tableAccounts), 1+rng.Int64N(100)
	from, to := rowKey{"account", pick[0]}, rowKey{"account", pick[1]}
	stored, err := c.update(ctx, func(tx *leat.Tx) error { return errors.Join(c.add(tx, from, -amount), c.add(tx, to, amount)) })
	if err == nil {
		c.observe(from, stored[0].Offset)
		c.observe(to, stored[1].Offset)
	}
	return errors.Join(err, c.checkAccounts(ctx))
}

func (w *tableWorkload) observe(account rowKey, offset leat.Offset) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.observed[account] = max(w.observed[account], offset)
}

// checkAccounts checks that a View sees a total of 0, and no account older than an earlier call has
// returned on any node.
func (c *tableClient) checkAccounts(ctx context.Context) error {
	c.mu.Lock()
	unseen := maps.Clone(c.observed)
	c.mu.Unlock()
	rows, err := c.view(ctx, c.rows.Prefix("account"))
	if err != nil {
		return err
	}
	var total int64
	for _, row := range rows {
		total += row.Value
		if row.Offset >= unseen[row.Key] {
			delete(unseen, row.Key)
		}
		c.observe(row.Key, row.Offset)
	}
	if total != 0 || len(unseen) > 0 {
		c.violation("a View sees a total of %d, and misses the writes at offsets %v", total, unseen)
	}
	return nil
}

// increment increments the hot row concurrently, and checks that no increment is lost, repeated, or
// stored after a definite failure.
// Some increments also write to another shard, so both commit paths meet on the row.
func (c *tableClient) increment(ctx context.Context, rng *rand.Rand) error {
	hot := rowKey{Kind: "hot"}
	var calls sync.WaitGroup
	var errs [incrementers]error
	for i := range errs {
		key := rng.Int64N(100)
		calls.Go(func() {
			c.possible.Add(1)
			if _, errs[i] = c.update(ctx, func(tx *leat.Tx) error {
				if key%2 == 0 {
					return errors.Join(c.add(tx, hot, 1), c.audit.ProduceTx(tx, key, 1))
				}
				return c.add(tx, hot, 1)
			}); errs[i] == nil {
				c.acknowledged.Add(1)
			} else if !errors.Is(errs[i], leat.ErrOutcomeUnknown) {
				c.possible.Add(-1)
			}
		})
	}
	calls.Wait()
	least := c.acknowledged.Load()
	var count int64
	err := c.l.View(ctx, func(tx *leat.Tx) (err error) {
		count, _, err = c.rows.GetTx(tx, hot)
		return err
	})
	if most := c.possible.Load(); err == nil && (count < least || count > most) {
		c.violation("the hot row is %d, want %d to %d", count, least, most)
	}
	return errors.Join(err, errors.Join(errs[:]...))
}

// rotateSlots adds a slot after the last one, or deletes the first if there are slotsMax. Concurrent
// transactions add different keys, so only the scanned ranges make them conflict.
func (c *tableClient) rotateSlots(ctx context.Context, rng *rand.Rand) error {
	slots, gap := c.rows.Prefix("slot"), 1+rng.IntN(1000)
	_, err := c.update(ctx, func(tx *leat.Tx) error {
		first, firstErr := firstRow(tx, slots)
		last, lastErr := firstRow(tx, slots.Reverse())
		if err := errors.Join(firstErr, lastErr); err != nil {
			return err
		}
		if last.Value-first.Value+1 >= slotsMax {
			return c.rows.DeleteTx(tx, first.Key)
		}
		return c.rows.PutTx(tx, rowKey{"slot", last.Key.Number + gap}, last.Value+1)
	})
	return errors.Join(err, c.checkSlots(ctx))
}

// firstRow returns the first row of a range, or the zero row.
func firstRow(tx *leat.Tx, keys leat.TypedRange[rowKey, int64]) (tableRow, error) {
	for row, err := range keys.ScanTx(tx) {
		return row, err
	}
	return tableRow{}, nil
}

// checkSlots checks that there are at most slotsMax slots, with consecutive values.
func (c *tableClient) checkSlots(ctx context.Context) error {
	rows, err := c.view(ctx, c.rows.Prefix("slot").Reverse())
	if err != nil {
		return err
	}
	var got, want []int64
	for i, row := range rows {
		got, want = append(got, row.Value), append(want, rows[0].Value-int64(i))
	}
	if len(got) > slotsMax || !slices.Equal(got, want) {
		c.violation("a reverse scan sees the slots %v, want at most %d consecutive ones", got, slotsMax)
	}
	return nil
}
