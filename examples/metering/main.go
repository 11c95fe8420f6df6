// Metering sums each customer's usage by minute and by month, and corrects a bug in its fold without downtime.
//
//	go run ./examples/metering
//
// Version 1 of the aggregate bills failed requests. Version 2 does not, and is built from the same events while version 1
// keeps answering and new events arrive. In a real service, the two versions are two releases of the program.
//
// The program exits with status 1 if a total differs from what it has counted itself.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
)

// Request is an event. Its key is the customer.
type Request struct {
	At     time.Time
	Bytes  int64
	Failed bool
}

// Period is the key of a row.
type Period struct {
	Customer, Grain string
	Start           time.Time
}

type (
	event    = leat.TypedRecord[string, Request]
	requests = leat.TypedTopic[string, Request]
	usage    = leat.Aggregate[Period, int64]
)

var minutes, months = leat.Every(time.Minute), leat.Months(time.UTC)

func periods(r event) []Period {
	return []Period{{r.Key, "minute", minutes.Start(r.Value.At)}, {r.Key, "month", months.Start(r.Value.At)}}
}

// expires keeps the rows of minutes for a day, and those of months forever.
func expires(p Period) (never time.Time) {
	if p.Grain == "minute" {
		return minutes.End(p.Start).Add(24 * time.Hour)
	}
	return never
}

func billAll(_ Period, bytes *int64, r event) error {
	*bytes += r.Value.Bytes
	return nil
}

func billSuccesses(_ Period, bytes *int64, r event) error {
	if !r.Value.Failed {
		*bytes += r.Value.Bytes
	}
	return nil
}

func openUsage(ctx context.Context, source *requests, version int, fold func(Period, *int64, event) error) (*usage, error) {
	return leat.OpenAggregate(ctx, source, "usage", leat.TupleCodec[Period](), leat.IntCodec[int64](), periods, fold,
		leat.AggregateConfig[Period]{Version: version, Expires: expires})
}

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "metering:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	log, err := leat.Open(ctx, leat.Config{InMemory: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	source, err := leat.OpenTopic(ctx, log, "requests", leat.StringCodec(), leat.JSONCodec[Request](), leat.TopicConfig{Partitions: 4})
	if err != nil {
		return err
	}
	traffic := traffic{source: source, now: time.Now()}

	old, err := openUsage(ctx, source, 1, billAll)
	if err != nil {
		return err
	}
	if err := traffic.sendAndCheck(ctx, 1, old, 100_000); err != nil {
		return err
	}

	corrected, err := openUsage(ctx, source, 2, billSuccesses)
	if err != nil {
		return err
	}
	var both errgroup.Group
	both.Go(func() error { return traffic.sendAndCheck(ctx, 1, old, 1000) })
	both.Go(func() error {
		_, err := corrected.Sync(ctx) // a service would report that it is ready after this
		return err
	})
	if err := errors.Join(both.Wait(), old.Close()); err != nil { // leat deletes version 1 an hour later
		return err
	}
	return traffic.sendAndCheck(ctx, 2, corrected, 1000)
}

// traffic makes up requests, and counts the bytes of the customer ada.
type traffic struct {
	source         *requests
	now            time.Time
	all, succeeded int64
}

// sendAndCheck produces n requests, and compares ada's total for the month with its own count.
func (t *traffic) sendAndCheck(ctx context.Context, version int, u *usage, n int) error {
	err := t.source.ProduceAll(ctx, func(yield func(string, Request) bool) {
		for i := range n {
			customer, r := []string{"ada", "bob", "eve"}[i%3], Request{At: t.now, Bytes: int64(i % 1000), Failed: i%10 == 0}
			if customer == "ada" {
				t.all += r.Bytes
			}
			if customer == "ada" && !r.Failed {
				t.succeeded += r.Bytes
			}
			if !yield(customer, r) {
				return
			}
		}
	})
	if err != nil {
		return err
	}
	totals, err := u.Sync(ctx)
	if err != nil {
		return err
	}
	bytes, _, err := totals.Get(ctx, Period{"ada", "month", months.Start(t.now)})
	if err != nil {
		return err
	}
	fmt.Printf("metering: version %d bills ada for %d bytes\n", version, bytes)
	if want := map[int]int64{1: t.all, 2: t.succeeded}[version]; bytes != want {
		return fmt.Errorf("want %d bytes", want)
	}
	return nil
}
