package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/IBM/sarama"

	"github.com/leatlog/leat/internal/test/clients/scenario"
)

// follower is a group handler that only reads and commits.
type follower struct{ f scenario.Follower }

var _ sarama.ConsumerGroupHandler = follower{}

func (c *client) Follow(ctx context.Context, protocol scenario.Protocol, group, topic string, f scenario.Follower) error {
	cfg, err := c.groupConfig(protocol)
	if err != nil {
		return err
	}
	cl, err := sarama.NewClient(c.env.Brokers(), cfg)
	if err != nil {
		return err
	}
	g, err := sarama.NewConsumerGroupFromClient(group, cl)
	if err != nil {
		return errors.Join(err, cl.Close())
	}
	var drained sync.WaitGroup
	drained.Go(func() {
		for err := range g.Errors() {
			fmt.Println("consumer group:", err)
		}
	})
	for ctx.Err() == nil {
		err := g.Consume(ctx, []string{topic}, follower{f})
		if err == nil {
			continue
		}
		fmt.Println("consumer group's session:", err)
		// Otherwise sarama keeps contacting the old coordinator until it returns.
		if err := cl.RefreshCoordinator(group); err != nil {
			fmt.Println("consumer group's coordinator:", err)
		}
		time.Sleep(100 * time.Millisecond) // the new coordinator may not be known yet
	}
	err = g.Close()
	drained.Wait()
	return errors.Join(ctx.Err(), err, cl.Close())
}

func (follower) Setup(sarama.ConsumerGroupSession) error { return nil }

func (follower) Cleanup(sarama.ConsumerGroupSession) error { return nil }

// ConsumeClaim does not report commits, because Commit does not return whether it succeeded.
func (h follower) ConsumeClaim(s sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for {
		select {
		case msg, ok := <-claim.Messages():
			if !ok {
				return nil
			}
			commit := h.f.Read(record(msg))
			s.MarkMessage(msg, "")
			if commit {
				s.Commit()
			}
		case <-s.Context().Done():
			return nil
		}
	}
}
