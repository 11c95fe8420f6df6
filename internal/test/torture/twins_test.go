package torture

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"

	"github.com/leatlog/leat"
)

// twinsTopic has the jobs of ackTwice, and is also the name of their queue.
const twinsTopic = "twins"

// ackTwice acknowledges a job in two concurrent transactions, which meet in a merged commit. Only one may succeed.
func (c *tableClient) ackTwice(ctx context.Context, _ *rand.Rand) (err error) {
	w, err := c.l.NewWorker(ctx, twinsTopic, []string{twinsTopic})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, w.Close()) }()
	if _, err := c.update(ctx, func(tx *leat.Tx) error { return c.twins.ProduceTx(tx, 0, 0) }); err != nil {
		return err
	}
	jobs, err := w.Take(ctx, 1)
	if err != nil {
		return err
	}
	var calls sync.WaitGroup
	var errs [2]error
	for i := range errs {
		calls.Go(func() { _, errs[i] = c.update(ctx, func(tx *leat.Tx) error { return tx.Ack(jobs[0]) }) })
	}
	calls.Wait()
	if errs[0] == nil && errs[1] == nil {
		c.violation("two transactions have acknowledged the job at offset %d", jobs[0].Offset)
	} else if errs[0] != nil && errs[1] != nil {
		return errors.Join(errs[:]...)
	}
	return nil
}

// incrementTwice increments a row in two concurrent transactions, which must not both commit with the same read. Unlike
// the hot row, this one rarely has a turn that would keep them out of a merged commit.
func (c *tableClient) incrementTwice(ctx context.Context, rng *rand.Rand) error {
	key := rowKey{"twin", rng.IntN(20)}
	var calls sync.WaitGroup
	var read [2]int64
	var errs [2]error
	for i := range errs {
		calls.Go(func() {
			_, errs[i] = c.update(ctx, func(tx *leat.Tx) (err error) {
				read[i], _, err = c.rows.GetTx(tx, key)
				return errors.Join(err, c.rows.PutTx(tx, key, read[i]+1))
			})
		})
	}
	calls.Wait()
	err := errors.Join(errs[:]...)
	if err == nil && read[0] == read[1] {
		c.violation("two transactions have incremented row %v from %d", key, read[0])
	}
	return err
}
