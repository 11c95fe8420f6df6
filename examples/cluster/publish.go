package main

import (
	"context"
	"errors"
	"iter"
	"strconv"
	"sync"
	"time"

	"github.com/leatlog/leat"
)

// Published summarizes the outcome of producing.
type Published struct {
	Produced, Acked int
	UnavailableMax  time.Duration
}

// publish produces every line of files at an even rate over the given duration, and waits until all
// are acknowledged.
func (s *service) publish(ctx context.Context, files []sourceFile, lasting time.Duration) (Published, error) {
	p, err := s.log.NewProducer(leat.WithCompression(leat.Zstd))
	if err != nil {
		return Published{}, err
	}
	produced := 0
	for r := range paced(ctx, files, lasting) {
		p.Produce(ctx, r, s.acks.expect())
		produced++
	}
	err = errors.Join(p.Close(), ctx.Err())
	s.acks.mu.Lock()
	defer s.acks.mu.Unlock()
	return Published{produced, s.acks.n, s.acks.gapMax}, errors.Join(err, s.acks.err)
}

// paced yields a record for each line, spread evenly over the given duration. It stops early if ctx
// is done.
func paced(ctx context.Context, files []sourceFile, lasting time.Duration) iter.Seq[leat.Record] {
	return func(yield func(leat.Record) bool) {
		total, n := 0, 0
		for _, f := range files {
			total += len(f.lines)
		}
		tick := time.NewTicker(10 * time.Millisecond)
		defer tick.Stop()
		began, due := time.Now(), 0
		for _, f := range files {
			for i, line := range f.lines {
				for n >= due {
					select {
					case <-tick.C:
						due = int(float64(total) * min(1, float64(time.Since(began))/float64(lasting)))
					case <-ctx.Done():
						return
					}
				}
				n++
				if !yield(newRecord(f.name, i, line)) {
					return
				}
			}
		}
	}
}

// lineHeader holds a record's line number, which distinguishes a duplicate from another line with
// the same text.
const lineHeader = "line"

func newRecord(file string, i int, line []byte) leat.Record {
	return leat.Record{Topic: topicName, Key: []byte(file), Value: line,
		Headers: []leat.Header{{Key: lineHeader, Value: strconv.AppendInt(nil, int64(i), 10)}}}
}

// lineNumber returns a record's zero-based line number, or -1.
func lineNumber(r *leat.Record) int {
	for _, h := range r.Headers {
		if n, err := strconv.Atoi(string(h.Value)); h.Key == lineHeader && err == nil {
			return n
		}
	}
	return -1
}

// acks counts acknowledgements and measures the longest wait for one.
type acks struct {
	mu      sync.Mutex
	changed sync.Cond // signaled when n grows or err is set
	n       int
	last    map[int32]time.Time // time of each partition's last acknowledgement
	gapMax  time.Duration
	err     error // errors of failed records
}

func newAcks() *acks {
	a := &acks{last: make(map[int32]time.Time)}
	a.changed.L = &a.mu
	return a
}

// expect returns the callback for a record that is about to be produced.
func (a *acks) expect() func(leat.RecordMetadata, error) {
	produced := time.Now()
	return func(m leat.RecordMetadata, err error) {
		a.mu.Lock()
		defer a.mu.Unlock()
		defer a.changed.Broadcast()
		if err != nil {
			a.err = errors.Join(a.err, err)
			return
		}
		a.n++
		// The gap starts when this record was produced or at the partition's last acknowledgement,
		// whichever is later.
		since := produced
		if last := a.last[m.Partition]; last.After(since) {
			since = last
		}
		now := time.Now()
		a.last[m.Partition] = now
		a.gapMax = max(a.gapMax, now.Sub(since))
	}
}

// await blocks until n records are acknowledged or a record fails.
func (a *acks) await(n int) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for a.n < n && a.err == nil {
		a.changed.Wait()
	}
	return a.err
}
