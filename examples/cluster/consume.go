package main

import (
	"context"
	"time"

	"github.com/leatlog/leat"
)

// Consumed summarizes the records that a consumer received.
type Consumed struct {
	Records, Lost, Duplicated, Misordered int
}

// idleMax is how long a consumer waits for an expected record.
const idleMax = 30 * time.Second

// consume reads the topic from the start until every line has arrived and the lag is zero.
func (s *service) consume(ctx context.Context) (Consumed, error) {
	c, err := s.log.NewConsumer(leat.Assign(topicName), leat.StartAt(leat.Earliest))
	if err != nil {
		return Consumed{}, err
	}
	defer c.Close()
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	idle := time.AfterFunc(idleMax, cancel)
	defer idle.Stop()

	l := newVerifier(s.files)
	for r, err := range c.Records(waiting) {
		if waiting.Err() != nil && ctx.Err() == nil {
			break // missing lines count as lost
		}
		if err != nil {
			return Consumed{}, err
		}
		idle.Reset(idleMax)
		l.add(&r)
		if l.complete() && lag(c) == 0 {
			break
		}
	}
	return l.result(), c.Close()
}

// lag returns the consumer's total lag in records.
func lag(c *leat.Consumer) (n int64) {
	for _, behind := range c.Lag() {
		n += behind
	}
	return n
}
