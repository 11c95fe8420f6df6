// Package kafkatest talks to listeners for Kafka's protocol in tests: as a program does, by a
// client, or request by request on a connection, on which a test may also send what is bad.
package kafkatest

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Context ends with the test, and bounds what it waits for.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	t.Cleanup(cancel)
	return ctx
}

// Client returns a client of the listener at addr, which is closed when the test ends.
func Client(t testing.TB, addr string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	c, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(addr)}, opts...)...)
	if err != nil {
		t.Fatalf("a client of %s: %v", addr, err)
	}
	t.Cleanup(c.Close)
	return c
}

// Consume polls until it has n records, or more if they come together.
func Consume(ctx context.Context, t testing.TB, c *kgo.Client, n int) (records []*kgo.Record) {
	t.Helper()
	for len(records) < n {
		f := c.PollFetches(ctx)
		if err := f.Err(); err != nil {
			t.Fatalf("after %d of %d records: %v", len(records), n, err)
		}
		records = append(records, f.Records()...)
	}
	return records
}
