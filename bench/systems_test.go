package bench

import (
	"bytes"
	"context"
	"crypto/sha256"
	"io"
	"testing"
	"time"
)

// TestSystems runs the benchmarks' operations on each system with a few hundred records, and checks
// that every record is read back unchanged.
func TestSystems(t *testing.T) {
	for _, s := range Systems() {
		t.Run(s.Name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			const size = 100
			cfg := Config{Dir: dataDir(t), Partitions: 3, RecordBytes: size, RecycledBytes: 1 << 20}
			in := open(t, s, cfg)
			sent := multiset{}
			values := NewValues(size)

			produce := func(goal Goal, n int, keys *Keys) {
				t.Helper()
				p, err := in.NewProducer(ctx, goal)
				must(t, err)
				for range n {
					v := values.Next()
					must(t, p.Send(ctx, keys.Next(), v))
					sent.add(v)
				}
				must(t, p.Flush(ctx))
				must(t, p.Close())
			}
			produce(Throughput, 300, nil)
			produce(Latency, 300, NewKeys(50))

			if s.Tails {
				got := multiset{}
				c, err := in.NewConsumer(ctx)
				must(t, err)
				must(t, readAll(ctx, c, 600, got.add))
				sent.check(t, got)
				// A paused consumer resumes at its position.
				must(t, c.Pause(ctx))
				produce(Throughput, 200, nil)
				must(t, c.Resume(ctx))
				must(t, readAll(ctx, c, 200, got.add))
				sent.check(t, got)
				must(t, c.Close())
				testBurst(ctx, t, in, sent)
			}
			if s.Persistent {
				n, err := fill(ctx, in, values, 10_000)
				must(t, err)
				if n != 100 {
					t.Fatalf("fill wrote %d records, not 100", n)
				}
				must(t, in.Close())
				in = open(t, s, cfg)
				got := multiset{}
				c, err := in.NewConsumer(ctx)
				must(t, err)
				must(t, readAll(ctx, c, sent.count()+100, got.add))
				for v, n := range sent {
					if got[v] < n {
						t.Fatalf("a record is missing after reopening the log")
					}
				}
				if !s.Tails {
					if _, err := c.Poll(ctx, got.add); err != io.EOF {
						t.Fatalf("at the end: %v, not io.EOF", err)
					}
				}
				must(t, c.Close())
			}
			must(t, in.Close())
		})
	}
}

// testBurst checks that burst leaves nothing unread, and adds its records to sent.
func testBurst(ctx context.Context, t *testing.T, in Instance, sent multiset) {
	t.Helper()
	c, err := in.NewConsumer(ctx)
	must(t, err)
	must(t, readAll(ctx, c, sent.count(), func([]byte) {}))
	p, err := in.NewProducer(ctx, Latency)
	must(t, err)
	counted := &countingConsumer{Consumer: c}
	must(t, burst(ctx, p, counted, NewValues(100), 10*time.Millisecond))
	if len(counted.got) == 0 {
		t.Fatal("received no records")
	}
	must(t, p.Close())
	must(t, c.Close())
	// A new consumer must find exactly these records, which shows that burst read all that it sent.
	for v := range counted.got {
		sent[v] += counted.got[v]
	}
	got := multiset{}
	c, err = in.NewConsumer(ctx)
	must(t, err)
	must(t, readAll(ctx, c, sent.count(), got.add))
	sent.check(t, got)
	must(t, c.Close())
}

// countingConsumer records the polled values.
type countingConsumer struct {
	Consumer
	got multiset
}

func (c *countingConsumer) Poll(ctx context.Context, visit func([]byte)) (int, error) {
	if c.got == nil {
		c.got = multiset{}
	}
	return c.Consumer.Poll(ctx, func(value []byte) {
		c.got.add(value)
		visit(value)
	})
}

// TestSyncProducers sends from concurrent writers and reads back every acknowledged record.
func TestSyncProducers(t *testing.T) {
	const (
		writers = 4
		each    = 20
		size    = 4 << 10
	)
	for _, s := range Systems() {
		t.Run(s.Name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
			defer cancel()
			in := open(t, s, Config{Dir: dataDir(t), Partitions: 3, RecordBytes: size})
			p, err := in.NewSyncProducer(ctx, writers)
			must(t, err)
			sent := multiset{}
			values := NewValues(size)
			errs := make(chan error, writers)
			for w := range writers {
				var mine [][]byte
				for range each {
					v := values.Next()
					sent.add(v)
					mine = append(mine, v)
				}
				go func() {
					for _, v := range mine {
						if err := p.SendSync(ctx, w, v); err != nil {
							errs <- err
							return
						}
					}
					errs <- nil
				}()
			}
			for range writers {
				must(t, <-errs)
			}
			must(t, p.Close())
			got := multiset{}
			c, err := in.NewConsumer(ctx)
			must(t, err)
			must(t, readAll(ctx, c, writers*each, got.add))
			sent.check(t, got)
			must(t, c.Close())
			must(t, in.Close())
		})
	}
}

// TestOpenInChild opens a filled log of every persistent system in a child process, as
// BenchmarkOpen does.
func TestOpenInChild(t *testing.T) {
	for _, s := range Systems() {
		if !s.Persistent {
			continue // nothing to reopen
		}
		t.Run(s.Name, func(t *testing.T) {
			cfg := Config{Dir: dataDir(t), Partitions: 3, RecordBytes: 100}
			in := open(t, s, cfg)
			_, err := fill(context.Background(), in, NewValues(100), 30_000)
			must(t, err)
			must(t, in.Close())
			rep, err := openInChild(openRequest{System: s.Name, Config: cfg})
			must(t, err)
			if rep.Elapsed <= 0 || rep.BaseBytes <= 0 || rep.RSSBytes <= 0 {
				t.Fatalf("the child measured nothing: %+v", rep)
			}
		})
	}
	if _, err := openInChild(openRequest{System: "none"}); err == nil {
		t.Fatal("opening an unknown system succeeded")
	}
}

// TestPacer checks that operations are evenly spaced and never early.
func TestPacer(t *testing.T) {
	p, err := NewPacer(1000)
	must(t, err)
	defer p.Close()
	var first, last time.Time
	for i := range 51 {
		due, err := p.Wait()
		must(t, err)
		if now := time.Now(); now.Before(due) {
			t.Fatalf("operation %d ran %v early", i, due.Sub(now))
		}
		if i == 0 {
			first = due
		}
		last = due
	}
	if d := last.Sub(first); d != 50*time.Millisecond {
		t.Fatalf("50 operations at 1000/s were due over %v", d)
	}
}

// TestLatencies checks the quantiles' unit and that merging loses nothing.
func TestLatencies(t *testing.T) {
	a, b := NewLatencies(), NewLatencies()
	for i := range 1000 {
		a.Record(time.Duration(i+1) * time.Millisecond)
		b.Record(time.Hour)
	}
	if got, want := a.Quantile(50), 500*time.Millisecond; got < want || got > want*1002/1000 {
		t.Errorf("p50 of 1..1000 ms is %v", got)
	}
	a.Merge(b)
	if a.Count() != 2000 {
		t.Errorf("merged count is %d, not 2000", a.Count())
	}
	if got := a.Quantile(99); got < latencyMax {
		t.Errorf("p99 with half out of range is %v, below %v", got, latencyMax)
	}
}

// TestValues checks that values have the right size and do not repeat early.
func TestValues(t *testing.T) {
	values := NewValues(1000)
	seen := map[[32]byte]bool{}
	for range 100_000 { // three times around the pool
		v := values.Next()
		if len(v) != 1000 {
			t.Fatalf("a value has %d bytes", len(v))
		}
		seen[sha256.Sum256(v)] = true
	}
	if len(seen) != 100_000 {
		t.Errorf("%d of 100000 values differ", len(seen))
	}
	if NewKeys(0).Next() != nil {
		t.Error("NewKeys(0) yields a key")
	}
	if bytes.Equal(NewKeys(2).keys[0], NewKeys(2).keys[1]) {
		t.Error("two keys are equal")
	}
}

// multiset counts values.
type multiset map[string]int

func (m multiset) add(v []byte) { m[string(v)]++ }

func (m multiset) count() (n int64) {
	for _, c := range m {
		n += int64(c)
	}
	return n
}

func (m multiset) check(t *testing.T, got multiset) {
	t.Helper()
	if len(got) != len(m) || got.count() != m.count() {
		t.Fatalf("consumed %d values (%d records), want %d (%d)", len(got), got.count(), len(m), m.count())
	}
	for v, n := range m {
		if got[v] != n {
			t.Fatalf("a value was sent %d times and consumed %d times", n, got[v])
		}
	}
}
