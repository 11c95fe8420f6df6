package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/leatlog/leat"
)

// processGroup processes tasks. A task's key is its ID, and its value the percentage of calls that fail.
const processGroup = "processors"

func (c *tableClient) produceTask(ctx context.Context, rng *rand.Rand) error {
	_, err := c.tasks.Produce(ctx, c.lastID.Add(1), 50*rng.IntN(3))
	return err
}

// process runs Process on l until it fails or ctx is done. A call that fails has already written its effect.
func (w *tableWorkload) process(ctx context.Context, l *leat.Log) {
	rng := rand.New(rand.NewPCG(w.r.seed, uint64(w.lastID.Load())))
	err := w.with(ctx, l, func(c *tableClient) error {
		return c.tasks.Process(ctx, processGroup, func(tx *leat.Tx, task leat.TypedRecord[int64, int]) error {
			err := errors.Join(c.add(tx, rowKey{Kind: "processed"}, 1), c.effects.ProduceTx(tx, task.Key, task.Value))
			if err == nil && rng.IntN(100) < task.Value {
				return errors.New("the task fails")
			}
			return err
		}, leat.WithRetry(leat.RetryConfig{MaxAttempts: 2, Backoff: 10 * time.Millisecond}), leat.WithDeadLetters(""))
	})
	if *tortureLog {
		w.r.t.Logf("Process returned: %v", err)
	}
	select {
	case <-ctx.Done():
	case <-time.After(100 * time.Millisecond): // the caller retries
	}
}

// checkTasks checks that no task has more than one effect or dead letter, or the wrong one of the two. It
// returns an error if a task has neither yet, or the counter does not match the effects.
func (c *tableClient) checkTasks(ctx context.Context) error {
	tasks, tasksErr := readTyped(ctx, c.l, c.tasks)
	effects, effectsErr := readTyped(ctx, c.l, c.effects)
	dead, deadErr := readTyped(ctx, c.l, c.deadLetters)
	processed, _, err := c.rows.Get(ctx, rowKey{Kind: "processed"})
	if err := errors.Join(tasksErr, effectsErr, deadErr, err); err != nil {
		return err
	}
	done := make(map[int64]bool)
	for i, result := range append(effects, dead...) {
		if isEffect := i < len(effects); done[result.Key] || isEffect && result.Value == 100 || !isEffect && result.Value == 0 {
			c.violation("task %d, which fails %d%% of its calls, has an unexpected record in topic %s (duplicate: %t)", result.Key, result.Value, result.Topic, done[result.Key])
		}
		done[result.Key] = true
	}
	for _, task := range tasks {
		if !done[task.Key] {
			return fmt.Errorf("task %d at offset %d of partition %d has no result", task.Key, task.Offset, task.Partition)
		}
	}
	if int(processed) != len(effects) {
		return fmt.Errorf("the counter is %d after %d effects", processed, len(effects))
	}
	c.r.t.Logf("Process: %d effects, %d dead letters", len(effects), len(dead))
	return nil
}
