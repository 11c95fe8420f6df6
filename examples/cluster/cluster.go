package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
)

// limit is the timeout for the whole run.
const limit = 110 * time.Second

// run executes the scenario described in the package comment.
func run(ctx context.Context, lasting time.Duration, verbose bool) (err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("timed out after %v", limit))
	defer cancel()
	c, err := newCluster(verbose)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.close()) }()

	early, err := c.runStandalone(ctx)
	if err != nil {
		return err
	}
	c.logf("starting nodes 1, 2 and 3; node 1 keeps its %d existing records", early.Acked)
	if err := c.startFirst(ctx); err != nil {
		return err
	}
	if err := c.nodes[1].call(ctx, "AwaitReplicas", None{}, nil); err != nil {
		return err
	}
	c.logf("all partitions have %d replicas", replicas)
	var leaders []uint64
	if err := c.nodes[1].call(ctx, "Leaders", uint64(0), &leaders); err != nil {
		return err
	}
	c.logf("partitions 0 to %d of %s are led by nodes %v", len(leaders)-1, topicName, leaders)
	victim := leaders[0]
	worker := c.nodes[3] // a node that is neither killed nor removed
	if victim == 3 {
		worker = c.nodes[2]
	}

	// The worker produces and consumes throughout the run.
	var published Published
	var follower, late Consumed
	work, ctx := errgroup.WithContext(ctx)
	work.Go(func() error { return worker.call(ctx, "Publish", Publishing{Lasting: lasting}, &published) })
	work.Go(func() error { return worker.call(ctx, "Consume", None{}, &follower) })
	failovers := 0
	work.Go(func() (err error) {
		if failovers, err = c.killAndRestart(ctx, worker, victim); err != nil {
			return err
		}
		if err := c.replace(ctx, 1, 4); err != nil {
			return err
		}
		c.logf("consuming from the start on node 4")
		return c.nodes[4].call(ctx, "Consume", None{}, &late)
	})
	if err := work.Wait(); err != nil {
		return err
	}
	c.logf("done")
	published.Produced += early.Produced
	published.Acked += early.Acked

	lost := follower.Lost + late.Lost
	duplicated := follower.Duplicated + late.Duplicated
	misordered := follower.Misordered + late.Misordered
	fmt.Printf("cluster: produced=%d acked=%d consumed=%d lost=%d duplicated=%d misordered=%d failovers=%d unavailable_max=%v\n",
		published.Produced, published.Acked, late.Records, lost, duplicated, misordered, failovers, published.UnavailableMax.Round(time.Millisecond))
	if published.Produced == 0 || published.Acked != published.Produced || late.Records != published.Produced ||
		lost != 0 || duplicated != 0 || misordered != 0 || failovers == 0 {
		return errors.New("not all lines were acknowledged and consumed exactly once and in order")
	}
	return nil
}

// runStandalone produces the first lines from a single standalone process.
func (c *cluster) runStandalone(ctx context.Context) (early Published, err error) {
	c.logf("starting a standalone process")
	cfg := c.config(1, false)
	cfg.Alone = true
	p, err := start(ctx, cfg)
	if err != nil {
		return early, err
	}
	c.nodes[1] = p
	if err := p.call(ctx, "CreateTopic", None{}, nil); err != nil {
		return early, err
	}
	if err := p.call(ctx, "Publish", Publishing{Early: true, Lasting: time.Second}, &early); err != nil {
		return early, err
	}
	delete(c.nodes, 1)
	return early, p.stop()
}

// killAndRestart kills a node halfway through the run, waits for its partitions to fail over, and
// restarts it. It returns the number of failovers.
func (c *cluster) killAndRestart(ctx context.Context, worker *process, victim uint64) (failovers int, err error) {
	if err := worker.call(ctx, "AwaitAcked", 0.5, nil); err != nil {
		return 0, err
	}
	var before, after []uint64
	if err := worker.call(ctx, "Leaders", uint64(0), &before); err != nil {
		return 0, err
	}
	for _, n := range before {
		if n == victim {
			failovers++
		}
	}
	c.logf("halfway: killing node %d, which leads %d partitions", victim, failovers)
	c.nodes[victim].kill()
	delete(c.nodes, victim)
	if err := worker.call(ctx, "Leaders", victim, &after); err != nil {
		return 0, err
	}
	c.logf("partition leaders are now %v; restarting node %d", after, victim)
	again, err := c.start(ctx, victim, false)
	if err != nil {
		return failovers, err
	}
	c.nodes[victim] = again
	return failovers, nil
}

// replace adds a new node, then drains and removes the old one.
func (c *cluster) replace(ctx context.Context, old, by uint64) error {
	c.logf("adding node %d", by)
	joined, err := c.start(ctx, by, true)
	if err != nil {
		return err
	}
	c.nodes[by] = joined
	c.logf("draining node %d", old)
	if err := joined.call(ctx, "Drain", old, nil); err != nil {
		return err
	}
	c.logf("removing node %d", old)
	if err := joined.call(ctx, "Remove", old, nil); err != nil {
		return err
	}
	defer delete(c.nodes, old)
	return c.nodes[old].stop()
}
