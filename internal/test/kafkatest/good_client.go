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

// goodClientStep is the well-behaved client's timeout for producing or reading one record.
const goodClientStep = 20 * time.Second

// MaxHeapGrowth is the allowed growth of the live heap, in bytes, while clients send malformed
// input.
const MaxHeapGrowth = 32 << 20

// WithGoodClient runs fn while a well-behaved client produces records and reads each one back. It
// fails the test if that client is disrupted or the live heap grows by more than mayHold bytes.
func WithGoodClient(t testing.TB, addr, topic string, mayHold int64, fn func()) {
	t.Helper()
	for range 2 { // two cycles empty every sync.Pool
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
				t.Errorf("well-behaved client, record %d: %v", rounds, err)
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
		t.Fatal("well-behaved client made no progress")
	}
	held = max(held, after-before)
	if held > mayHold {
		t.Fatalf("heap grew by %d bytes, want at most %d", held, mayHold)
	}
}

// liveHeap returns the size of the live heap in bytes at the last garbage collection.
func liveHeap() int64 {
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return int64(live[0].Value.Uint64())
}

// produceAndRead produces a record and polls until it is consumed.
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
