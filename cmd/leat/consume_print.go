package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

// printing prints what a client consumes. It is used by one goroutine.
type printing struct {
	config  *consumeConfig
	write   func(*bufio.Writer, *kgo.Record) error
	out     *bufio.Writer
	bar     *progress
	budget  *decodeBudget
	timeout time.Duration // how long a leader may return nothing before the end

	// isRead reports whether there is still somebody who reads out; nil: there is.
	isRead func() bool

	left    spans // what is to be read before it ends; nil: it does not end
	printed int64
}

// run prints until ctx ends, which is no error, or what is asked for is printed.
func (p *printing) run(ctx context.Context, client *kgo.Client) error {
	checked := time.Now()
	for {
		fetches := p.poll(ctx, client)
		p.budget.release(fetches)
		if p.isRead != nil && !p.isRead() {
			return syscall.EPIPE
		}
		var done bool
		var err error
		var printed []*kgo.Record
		for records := fetches.RecordIter(); !records.Done() && !done && err == nil; {
			r := records.Next()
			if p.left.isBehind(r) {
				continue // nor is it committed
			}
			if !r.Attrs.IsControl() {
				err = p.write(p.out, r)
				p.printed++
				p.bar.add(1)
			}
			p.left.read(r)
			if p.config.group != "" {
				printed = append(printed, r)
			}
			done = (p.config.count > 0 && p.printed == p.config.count) || (p.left != nil && len(p.left) == 0)
		}
		if err = errors.Join(err, p.out.Flush()); err != nil {
			return fmt.Errorf("printing: %w", err)
		}
		if p.config.group != "" {
			client.MarkCommitRecords(printed...)
			client.AllowRebalance()
		}
		if done || ctx.Err() != nil {
			return nil
		}
		if err := fetchError(fetches); err != nil {
			return err
		}
		if p.left != nil && time.Since(checked) >= endCheckInterval {
			if atEnd, err := p.isAtEnd(ctx, client); atEnd || err != nil {
				return err
			}
			checked = time.Now()
		}
	}
}

// poll waits for records, or until it is time to look at what is left, or who reads.
func (p *printing) poll(ctx context.Context, client *kgo.Client) kgo.Fetches {
	if p.left == nil && p.isRead == nil {
		return client.PollFetches(ctx)
	}
	within, cancel := context.WithTimeout(ctx, endCheckInterval)
	defer cancel()
	fetches := client.PollFetches(within)
	if err := within.Err(); err != nil && errors.Is(fetches.Err0(), err) {
		return nil
	}
	return fetches
}

// fetchError returns the first error that the client does not get over by itself.
func fetchError(fetches kgo.Fetches) error {
	for _, e := range fetches.Errors() {
		if errors.Is(e.Err, errBatchDeferred) {
			continue // it is fetched again
		}
		var lost *kgo.ErrDataLoss
		if errors.As(e.Err, &lost) {
			continue // it goes on at the earliest
		}
		var session *kgo.ErrGroupSession
		if errors.As(e.Err, &session) && kerr.IsRetriable(session.Err) {
			continue // it joins the group again, which gets another coordinator, say
		}
		if e.Topic == "" {
			return e.Err
		}
		return fmt.Errorf("topic %q partition %d: %w", e.Topic, e.Partition, e.Err)
	}
	return nil
}

// isBehind reports whether a record lies behind what is to be read of its partition.
func (s spans) isBehind(r *kgo.Record) bool {
	if s == nil {
		return false
	}
	sp, ok := s[r.Topic][r.Partition]
	return !ok || r.Offset >= sp.to
}

// read takes off what has been read with a record.
func (s spans) read(r *kgo.Record) {
	if sp, ok := s[r.Topic][r.Partition]; ok {
		sp.from, sp.moved, sp.emptySince = r.Offset+1, true, time.Time{}
		s.set(r.Topic, r.Partition, sp)
	}
}

// set keeps a span, or drops it if it is empty.
func (s spans) set(topic string, partition int32, sp span) {
	if sp.from < sp.to {
		s[topic][partition] = sp
		return
	}
	delete(s[topic], partition)
	if len(s[topic]) == 0 {
		delete(s, topic)
	}
}

// dropEmpty drops the partitions of which nothing is to be read.
func (s spans) dropEmpty() {
	for topic, partitions := range s {
		for n, sp := range partitions {
			s.set(topic, n, sp)
		}
	}
}

// from begins where a group has committed.
func (s spans) from(ctx context.Context, client *kgo.Client, group string) error {
	commits, err := committed(ctx, client, group)
	if err != nil {
		return err
	}
	for topic, partitions := range s {
		for n, sp := range partitions {
			if o, ok := commits.Lookup(topic, n); ok && o.Err == nil && o.At >= 0 {
				sp.from = o.At
				partitions[n] = sp
			}
		}
	}
	return nil
}

func (s spans) clientOffsets() map[string]map[int32]kgo.Offset {
	out := make(map[string]map[int32]kgo.Offset)
	for topic, partitions := range s {
		out[topic] = make(map[int32]kgo.Offset)
		for n, sp := range partitions {
			out[topic][n] = kgo.NewOffset().At(sp.from)
		}
	}
	return out
}
