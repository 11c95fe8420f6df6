// Package kafkatest helps test Kafka listeners, either through a regular client or with raw
// requests on a connection, which may also carry malformed input.
package kafkatest

import (
	"context"
	"errors"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Context returns a context that is canceled after a minute or when the test ends.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// Client returns a client of the listener at addr. The client is closed when the test ends.
func Client(t testing.TB, addr string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	c, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(addr), AwaitPartitions()}, opts...)...)
	if err != nil {
		t.Fatalf("create client for %s: %v", addr, err)
	}
	t.Cleanup(c.Close)
	return c
}

// Consume polls until it has at least n records. A group member reports that its heartbeat was refused
// while the listener was down, and then joins again, so that error is ignored.
func Consume(ctx context.Context, t testing.TB, c *kgo.Client, n int) (records []*kgo.Record) {
	t.Helper()
	for len(records) < n {
		f := c.PollFetches(ctx)
		f.EachError(func(_ string, _ int32, err error) {
			if _, session := errors.AsType[*kgo.ErrGroupSession](err); !session || !errors.Is(err, syscall.ECONNREFUSED) {
				t.Fatalf("after %d of %d records: %v", len(records), n, err)
			}
		})
		records = append(records, f.Records()...)
	}
	return records
}
