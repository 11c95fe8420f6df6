package kafkatest

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"runtime/metrics"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// goodClientStep is how long the good client may wait for one record to be stored, or read.
const goodClientStep = 20 * time.Second

// HeldMax is how many bytes more than before a process may hold while clients send what is
// bad.
const HeldMax = 32 << 20

// WithGoodClient runs fn while a client produces records and reads each of them, which must
// not notice. Meanwhile the process may hold mayHold bytes more than before.
func WithGoodClient(t testing.TB, addr, topic string, mayHold int64, fn func()) {
	t.Helper()
	for range 2 { // which empties pools
		runtime.GC()
	}
	before := liveHeap()
	held := int64(0)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel() // also when fn ends the test
	c := Client(t, addr, kgo.ConsumeTopics(topic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.FetchMaxWait(100*time.Millisecond))
	var wg sync.WaitGroup
	rounds := 0
	wg.Go(func() {
		for ctx.Err() == nil {
			r := &kgo.Record{Topic: topic, Value: fmt.Append(nil, "good ", rounds)}
			if err := produceAndRead(c, r); err != nil {
				t.Errorf("the good client, record %d: %v", rounds, err)
				return
			}
			rounds++
			held = max(held, liveHeap()-before)
		}
	})
	fn()
	runtime.GC()
	after := liveHeap()
	cancel()
	wg.Wait()
	if rounds == 0 {
		t.Fatal("the good client has done nothing")
	}
	if held = max(held, after-before); held > mayHold {
		t.Fatalf("%d bytes held, want %d at most", held, mayHold)
	}
}

// liveHeap returns how many bytes were in use when the garbage collector last looked.
func liveHeap() int64 {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return int64(live[0].Value.Uint64())
}

// produceAndRead stores a record and polls until it comes back.
func produceAndRead(c *kgo.Client, r *kgo.Record) error {
	ctx, cancel := context.WithTimeout(context.Background(), goodClientStep)
	defer cancel()
	if err := c.ProduceSync(ctx, r).FirstErr(); err != nil {
		return fmt.Errorf("producing: %w", err)
	}
	ctx, cancel = context.WithTimeout(context.Background(), goodClientStep)
	defer cancel()
	for read := false; !read; {
		f := c.PollFetches(ctx)
		if err := f.Err(); err != nil {
			return fmt.Errorf("reading partition %d offset %d: %w", r.Partition, r.Offset, err)
		}
		f.EachRecord(func(got *kgo.Record) {
			read = read || got.Partition == r.Partition && got.Offset == r.Offset && bytes.Equal(got.Value, r.Value)
		})
	}
	return nil
}
