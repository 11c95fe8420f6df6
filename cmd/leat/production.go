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

// stored is how produce --offsets tells of a record.
type stored struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"` // -1 with --acks 0
}

// production is what became of the records so far.
type production struct {
	topic  string
	reader *recordReader
	bar    *progress
	tell   func(*kgo.Record) error // nil: tell nothing
	odd    string                  // what is odd about the input

	mu      sync.Mutex
	records int64 // acknowledged
	bytes   int64
	err     error // the first
	failed  int64 // the first record of the input that was refused, counted from 1; 0: none
	// pending records have no outcome yet. progress is when the last one got its outcome, or the first
	// became pending.
	pending  int64
	progress time.Time
}

// stored tells how much of the input is in the topic: all up to the record that failed, and what
// was on its way behind that.
func (p *production) stored() string {
	if p.failed == 0 || p.records < p.failed {
		return fmt.Sprintf("%d records were stored", p.records)
	}
	return fmt.Sprintf("the %d records before it were stored, and %d behind it", p.failed-1, p.records-p.failed+1)
}

// produceAll produces what reader has, each record as prepare left it, until the input
// or ctx ends or something fails, and waits for what is under way. After ctx has ended
// that takes --timeout at most. The error is a *stallError if the brokers stop acknowledging.
func (a *app) produceAll(ctx context.Context, client *kgo.Client, reader *recordReader, p *production, prepare func(*kgo.Record) error, pace pace) error {
	reading, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	// Not under ctx: what was read is stored when the user has seen enough.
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
			case inputs <- input{r, at, reader.odd, err}:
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
			p.odd = in.odd
			if errors.Is(in.err, io.EOF) {
				return nil
			}
			if in.err != nil {
				return in.err
			}
			if err := prepare(in.r); err != nil {
				return fmt.Errorf("%s: %w", reader.place(in.at), err)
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
	if p.failed != 0 || err == nil { // the first of the input, which may not be the first to be told
		err = p.err
	}
	return err
}

// flush waits for all acknowledgements until limit ends, but for at most --timeout after ctx has ended.
func (a *app) flush(ctx, limit context.Context, client *kgo.Client) error {
	interruptible, interrupt := context.WithCancel(limit)
	defer interrupt()
	defer context.AfterFunc(ctx, interrupt)()
	if err := client.Flush(interruptible); err == nil || ctx.Err() == nil {
		return err
	}
	grace, cancel := a.within(limit)
	defer cancel()
	return client.Flush(grace)
}

// done notes what became of the nth record, which was the piece at of the input, and returns the
// error that ends all.
func (p *production) done(r *kgo.Record, n, at int64, err error) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer func() { p.pending, p.progress = p.pending-1, time.Now() }() // after tell, which can block
	if err != nil {
		err = fmt.Errorf("%s: topic %q partition %d: %w", p.reader.place(at), p.topic, r.Partition, err)
		if p.failed == 0 || n < p.failed {
			p.failed, p.err = n, err
		}
		return err
	}
	p.records++
	p.bytes += payloadBytes(r)
	p.bar.add(1)
	if p.tell != nil {
		err = p.tell(r)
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

func (a *app) tellStored(r *kgo.Record) error {
	if a.json {
		return json.NewEncoder(a.stdout).Encode(stored{r.Topic, r.Partition, r.Offset})
	}
	_, err := fmt.Fprintf(a.stdout, "%d\t%d\n", r.Partition, r.Offset)
	return err
}

// endInput waits for the goroutine that reads stdin, which has been told to end. A read
// of a terminal or a pipe that is under way cannot be ended; the process ends it.
func (a *app) endInput(ended <-chan struct{}) {
	if _, ok := a.stdin.(*os.File); ok {
		return
	}
	if c, ok := a.stdin.(io.Closer); ok {
		_ = c.Close() // to end a read; nobody wants the rest
	}
	<-ended
}
