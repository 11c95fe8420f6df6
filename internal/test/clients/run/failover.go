package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
)

// failovers runs the failover scenario of all clients concurrently and returns the results by
// client. Against a cluster, groups consume the records while a node is killed.
func failovers(ctx context.Context, w *workspace, o options, selected []*client, t *target, env func(*client) []string) (results [][]result, err error) {
	results = make([][]result, len(selected))
	if !slices.ContainsFunc(selected, func(c *client) bool { return c.failover }) {
		return results, nil
	}
	var out *outage
	outageErr := make(chan error, 1)
	if len(t.nodes) > 1 {
		out, err = newOutage(ctx, t, selected, w.out)
		if err != nil {
			return nil, fmt.Errorf("failover: %w", err)
		}
		defer out.admin.Close()
		go func() { outageErr <- out.run(ctx) }()
	} else {
		outageErr <- nil
	}
	inParallel(len(selected), len(selected), func(i int) {
		if c := selected[i]; c.failover {
			results[i] = c.runFailover(ctx, w, o, t, env(c), out)
		}
	})
	return results, <-outageErr
}

// runFailover runs the client's producer and, if there is an outage, its consumer groups. The
// outage must affect all of them.
func (c *client) runFailover(ctx context.Context, w *workspace, o options, t *target, env []string, out *outage) []result {
	sender := &task{client: c, scenarios: []string{failover}, env: env}
	if out == nil {
		results := sender.run(ctx, w, o.verbose)
		checkFailover(ctx, t.bootstrap(), o.records, c, results)
		return results
	}
	sent := make(chan struct{})
	read := make([]result, len(out.groups[c]))
	var groups sync.WaitGroup
	for i, g := range out.groups[c] {
		groups.Go(func() { read[i] = g.run(ctx, w, o.verbose, env, out, sent) })
	}
	sender.input = eofOnClose(out.started)
	sender.onProgress = func() { out.recordProgress(c.failoverTopic()) }
	results := sender.run(ctx, w, o.verbose)
	close(sent)
	checkFailover(ctx, t.bootstrap(), o.records, c, results)
	if err := out.finish(c.failoverTopic()); err != nil && results[0].outcome == passed {
		results[0].outcome, results[0].note = failed, err.Error()
	}
	groups.Wait()
	return append(results, read...)
}
