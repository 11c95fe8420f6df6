package main

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/leatlog/leat"
)

// group is the consumer group that reads the topic.
type group struct {
	verifier *verifier
	cancel   context.CancelFunc
	wg       sync.WaitGroup

	failed chan struct{} // closed by the first member that fails
	once   sync.Once

	counts [members]int // records consumed per member; read only after stop
	errs   [members]error
}

// startGroup starts the members and waits until each has been assigned partitions. The last member
// leaves the group when half is closed.
func startGroup(ctx context.Context, log *leat.Log, l *verifier, half <-chan struct{}) (*group, error) {
	running, cancel := context.WithCancel(ctx)
	g := &group{verifier: l, cancel: cancel, failed: make(chan struct{})}
	var started [members]chan struct{}
	for i := range started {
		started[i] = make(chan struct{})
		ctx, leave := context.WithCancel(running)
		if i == members-1 {
			g.wg.Go(func() {
				select {
				case <-half:
				case <-ctx.Done():
				}
				leave()
			})
		}
		g.wg.Go(func() {
			defer leave()
			if err := g.consume(ctx, log, i, started[i]); err != nil {
				g.errs[i] = fmt.Errorf("member %d: %w", i, err)
				g.once.Do(func() { close(g.failed) })
			}
		})
	}
	for _, s := range started {
		select {
		case <-s:
		case <-g.failed:
			return nil, g.stop()
		case <-ctx.Done():
			return nil, errors.Join(ctx.Err(), g.stop())
		}
	}
	return g, nil
}

// consume runs one group member until ctx is done. It closes started when the member is assigned
// partitions.
func (g *group) consume(ctx context.Context, log *leat.Log, i int, started chan struct{}) (err error) {
	var once sync.Once
	m, err := log.JoinGroup(ctx, groupName, []string{topicName},
		leat.OnAssigned(func(_ context.Context, tps []leat.TopicPartition) {
			if len(tps) > 0 {
				once.Do(func() { close(started) })
			}
		}))
	if err != nil {
		return err
	}
	// Close commits the marked offsets before leaving the group, so the next owner of each
	// partition resumes after them. Records does the same when a rebalance moves a partition to a
	// new member.
	defer func() { err = errors.Join(err, m.Close()) }()
	for r, err := range m.Records(ctx) {
		if ctx.Err() != nil {
			return nil // this record was neither counted nor marked
		}
		if err != nil {
			return err
		}
		g.verifier.add(&r)
		g.counts[i]++
		m.Mark(r)
	}
	return nil
}

// stop makes all members leave the group and returns their errors.
func (g *group) stop() error {
	g.cancel()
	g.wg.Wait()
	return errors.Join(g.errs[:]...)
}
