package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// stored is a record in the JSON output of produce --offsets.
type stored struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"` // -1 with --acks 0
}

// production tracks the outcome of the records of one produce command.
type production struct {
	topic   string
	reader  *recordReader
	bar     *progress
	report  func(*kgo.Record) error // prints an acknowledged record; may be nil
	warning string                  // warning about the input

	mu      sync.Mutex
	records int64 // acknowledged
	bytes   int64
	err     error // the first error
	failed  int64 // 1-based input position of the first rejected record; 0 if none
	// pending counts the records without an outcome. progress is the time of the last outcome, or
	// when the first record became pending.
	pending  int64
	progress time.Time
}

// stored describes how much of the input was stored: all records before the failed one, and those
// that were in flight after it.
func (p *production) stored() string {
	if p.failed == 0 || p.records < p.failed {
		return fmt.Sprintf("%d records were stored", p.records)
	}
	return fmt.Sprintf("the %d records before it were stored, and %d after it", p.failed-1, p.records-p.failed+1)
}

// produceAll passes each record of reader to prepare and produces it, until the input ends, ctx is
// done or a record fails. It then waits for the records in flight, for at most --timeout after ctx
// is done. The error is a *stallError if the brokers stop acknowledging.
func (a *app) produceAll(ctx context.Context, client *kgo.Client, reader *recordReader, p *production, prepare func(*kgo.Record) error, pace pace) error {
	reading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	// Detached from ctx, so that records already read are still delivered after an interrupt.
	sending, stall := context.WithCancelCause(context.WithoutCancel(ctx))
	var watch sync.WaitGroup
	defer watch.Wait()
	defer stall(nil)
	watch.Go(func() {
		if err := p.awaitStall(sending, a.stallLimit()); err != nil {
			stall(err)
			stop(err)
		}
	})
	type input struct {
		r   *kgo.Record
		at  int64
		odd string
		err error
	}
	inputs, ended := make(chan input), make(chan struct{})
	go func() {
		defer close(ended)
		for {
			r, at, err := reader.next()
			select {
			case inputs <- input{r, at, reader.warning, err}:
			case <-reading.Done():
				return
			}
			if err != nil {
				return
			}
		}
	}()
	defer func() {
		stop(nil)
		a.endInput(ended)
	}()

	err := func() error {
		for n := int64(1); ; n++ {
			var in input
			select {
			case in = <-inputs:
			case <-reading.Done():
				return context.Cause(reading)
			}
			p.warning = in.odd
			if errors.Is(in.err, io.EOF) {
				return nil
			}
			if in.err != nil {
				return in.err
			}
			if err := prepare(in.r); err != nil {
				return fmt.Errorf("%s: %w", reader.position(in.at), err)
			}
			if err := pace.wait(reading); err != nil {
				return context.Cause(reading)
			}
			p.sending()
			client.Produce(sending, in.r, func(r *kgo.Record, err error) {
				if err != nil && sending.Err() != nil {
					return // abandoned; the stall is the error
				}
				if err := p.done(r, n, in.at, err); err != nil {
					stop(err)
				}
			})
		}
	}()
	if ferr := a.flush(ctx, sending, client); sending.Err() != nil {
		err = context.Cause(sending)
	} else if ferr != nil && err == nil {
		err = fmt.Errorf("waiting for acknowledgements: %w", ferr)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failed != 0 || err == nil { // the first failure in input order, which may not be the first reported
		err = p.err
	}
	return err
}

// flush waits for all acknowledgements until limit is done, but for at most --timeout after ctx is
// done.
func (a *app) flush(ctx, limit context.Context, client *kgo.Client) error {
	interruptible, interrupt := context.WithCancel(limit)
	defer interrupt()
	defer context.AfterFunc(ctx, interrupt)()
	if err := client.Flush(interruptible); err == nil || ctx.Err() == nil {
		return err
	}
	grace, cancel := a.withTimeout(limit)
	defer cancel()
	return client.Flush(grace)
}

// done records the outcome of the nth record, which came from input position at. A returned error
// stops the command.
func (p *production) done(r *kgo.Record, n, at int64, err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer func() { p.pending, p.progress = p.pending-1, time.Now() }() // after report, which can block
	if err != nil {
		err = fmt.Errorf("%s: topic %q partition %d: %w", p.reader.position(at), p.topic, r.Partition, err)
		if p.failed == 0 || n < p.failed {
			p.failed, p.err = n, err
		}
		return err
	}
	p.records++
	p.bytes += payloadBytes(r)
	p.bar.add(1)
	if p.report != nil {
		err = p.report(r)
	}
	if p.err == nil {
		p.err = err
	}
	return err
}

// payloadBytes is the length of a record's key, value and headers.
func payloadBytes(r *kgo.Record) int64 {
	n := len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += len(h.Key) + len(h.Value)
	}
	return int64(n)
}

func (a *app) printStored(r *kgo.Record) error {
	if a.json {
		return json.NewEncoder(a.stdout).Encode(stored{r.Topic, r.Partition, r.Offset})
	}
	_, err := fmt.Fprintf(a.stdout, "%d\t%d\n", r.Partition, r.Offset)
	return err
}

// endInput waits for the goroutine that reads stdin, which has been cancelled. A blocked read of a
// terminal or pipe cannot be interrupted, and is left to process exit.
func (a *app) endInput(ended <-chan struct{}) {
	if _, ok := a.stdin.(*os.File); ok {
		return
	}
	if c, ok := a.stdin.(io.Closer); ok {
		_ = c.Close() // unblocks the read; the rest is discarded
	}
	<-ended
}
