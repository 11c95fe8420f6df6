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

var _ scenario.Copier = (*client)(nil)

// copier is a group handler that copies the records it consumes. Each partition has its own
// goroutine, but the producer runs one transaction at a time.
type copier struct {
	group string
	to    string
	end   func() bool
	fail  context.CancelCauseFunc

	mu       sync.Mutex
	producer sarama.SyncProducer
}

var _ sarama.ConsumerGroupHandler = (*copier)(nil)

func (c *client) Copy(ctx context.Context, group, from, to string, end func() bool) (err error) {
	cfg, err := c.groupConfig(scenario.Classic)
	if err != nil {
		return err
	}
	cfg.Consumer.Group.Session.Timeout = 6 * time.Second
	cfg.Consumer.IsolationLevel = sarama.ReadCommitted
	cfg.Producer.Idempotent, cfg.Net.MaxOpenRequests = true, 1
	cfg.Producer.Transaction.ID = group
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	h := &copier{group: group, to: to, end: end, fail: cancel}
	// Create the producer before fetching offsets, as it aborts any transaction left open by its
	// predecessor.
	h.producer, err = sarama.NewSyncProducer(c.env.Brokers(), cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, h.producer.Close()) }()
	g, err := sarama.NewConsumerGroup(c.env.Brokers(), group, cfg)
	if err != nil {
		return err
	}
	var drained sync.WaitGroup
	drained.Go(func() {
		for err := range g.Errors() {
			fmt.Println("consumer group:", err)
		}
	})
	for ctx.Err() == nil && err == nil {
		err = g.Consume(ctx, []string{from}, h)
	}
	err = errors.Join(err, context.Cause(ctx), g.Close())
	drained.Wait()
	return err
}

func (*copier) Setup(sarama.ConsumerGroupSession) error { return nil }

func (*copier) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h *copier) ConsumeClaim(s sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for first := range claim.Messages() {
		batch := []*sarama.ConsumerMessage{first}
		for more := true; more && len(batch) < 100; {
			select {
			case m, ok := <-claim.Messages():
				more = ok
				if ok {
					batch = append(batch, m)
				}
			default:
				more = false
			}
		}
		if err := h.copy(s, batch); err != nil {
			h.fail(err)
			return err
		}
	}
	return nil
}

// copy copies records of one partition, retrying aborted transactions.
func (h *copier) copy(s sarama.ConsumerGroupSession, batch []*sarama.ConsumerMessage) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	last := batch[len(batch)-1]
	member := &sarama.ConsumerGroupMetadata{GroupID: h.group, GenerationID: s.GenerationID(), MemberID: s.MemberID()}
	for committed := false; !committed; {
		if err := h.producer.BeginTxn(); err != nil {
			return err
		}
		var copies []*sarama.ProducerMessage
		for _, m := range batch {
			copies = append(copies, &sarama.ProducerMessage{Topic: h.to, Partition: m.Partition, Key: sarama.ByteEncoder(m.Key), Value: sarama.ByteEncoder(m.Value)})
		}
		if err := h.producer.SendMessages(copies); err != nil {
			return err
		}
		if err := h.producer.AddMessageToTxnWithGroupMetadata(last, member, nil); err != nil {
			return err
		}
		end := h.producer.AbortTxn
		committed = h.end()
		if committed {
			end = h.producer.CommitTxn
		}
		if err := end(); err != nil {
			return err
		}
	}
	return nil
}
