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

// recordPrinter prints the records that a client consumes. It is not safe for concurrent use.
type recordPrinter struct {
	config  *consumeConfig
	write   func(*bufio.Writer, *kgo.Record) error
	out     *bufio.Writer
	bar     *progress
	budget  *decodeBudget
	timeout time.Duration // how long a leader may return nothing before the end

	// isRead reports whether stdout still has a reader. If it is nil, a reader is assumed.
	isRead func() bool

	left    spans // offsets to read before exiting; nil means follow forever
	printed int64
}

// run prints until the requested records are printed or ctx is done. Cancellation is not an error.
func (p *recordPrinter) run(ctx context.Context, client *kgo.Client) error {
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
			if p.left.isPastEnd(r) {
				continue // neither printed nor committed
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

// poll waits for records, or until the next check of the remaining offsets and the output pipe is
// due.
func (p *recordPrinter) poll(ctx context.Context, client *kgo.Client) kgo.Fetches {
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

// fetchError returns the first error that the client does not recover from by itself.
func fetchError(fetches kgo.Fetches) error {
	for _, e := range fetches.Errors() {
		if errors.Is(e.Err, errBatchDeferred) {
			continue // the batch is fetched again
		}
		if _, ok := errors.AsType[*kgo.ErrDataLoss](e.Err); ok {
			continue // the client resumes at the earliest offset
		}
		if session, ok := errors.AsType[*kgo.ErrGroupSession](e.Err); ok && kerr.IsRetriable(session.Err) {
			continue // the client rejoins, for example after a coordinator change
		}
		if e.Topic == "" {
			return e.Err
		}
		return fmt.Errorf("topic %q partition %d: %w", e.Topic, e.Partition, e.Err)
	}
	return nil
}

// isPastEnd reports whether a record lies beyond its partition's span.
func (s spans) isPastEnd(r *kgo.Record) bool {
	if s == nil {
		return false
	}
	sp, ok := s[r.Topic][r.Partition]
	return !ok || r.Offset >= sp.to
}

// read advances the partition's span past r.
func (s spans) read(r *kgo.Record) {
	if sp, ok := s[r.Topic][r.Partition]; ok {
		sp.from, sp.moved, sp.emptySince = r.Offset+1, true, time.Time{}
		s.set(r.Topic, r.Partition, sp)
	}
}

// set stores a span, or removes it if it is empty.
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

// dropEmpty removes the empty spans.
func (s spans) dropEmpty() {
	for topic, partitions := range s {
		for n, sp := range partitions {
			s.set(topic, n, sp)
		}
	}
}

// from starts each span at the group's committed offset, if there is one.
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
