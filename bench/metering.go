package bench

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"math/rand/v2"
	"time"

	"github.com/leatlog/leat"
)

// MeterEvent is a record of the workload for aggregates. Each changes its customer's rows for a minute, an hour and a month.
type MeterEvent struct {
	ID, Customer, Country, Meter string
	At                           time.Time
	Units                        int64
}

// MeterKey and MeterTotal are a row of that workload.
type (
	MeterKey struct {
		Customer, Grain string
		Start           time.Time
	}
	MeterTotal struct{ Count, Units int64 }
)

// MeterRecord is a decoded MeterEvent.
type MeterRecord = leat.TypedRecord[string, MeterEvent]

// MeterPartitions is the number of partitions of the events.
const MeterPartitions = 4

// MeterEvents yields the keys and values of n events that span an hour, and choose their customers uniformly.
func MeterEvents(n, customers int) iter.Seq2[[]byte, []byte] {
	return func(yield func([]byte, []byte) bool) {
		rng, start := rand.New(rand.NewPCG(1, 2)), time.Date(2026, 3, 2, 10, 0, 0, 0, time.UTC)
		for i := range n {
			e := MeterEvent{fmt.Sprintf("e%09d", i), fmt.Sprintf("customer-%06d", rng.IntN(customers)), "DE", "api_calls",
				start.Add(time.Hour / time.Duration(n) * time.Duration(i)), rng.Int64N(100)}
			value, _ := json.Marshal(e) // its fields always encode
			if !yield([]byte(e.Customer), value) {
				return
			}
		}
	}
}

// MeterRows returns the rows that an event changes.
func MeterRows(r MeterRecord) []MeterKey {
	e := &r.Value
	return []MeterKey{{e.Customer, "minute", leat.Every(time.Minute).Start(e.At)}, {e.Customer, "hour", leat.Every(time.Hour).Start(e.At)},
		{e.Customer, "month", leat.Months(time.UTC).Start(e.At)}}
}

// ProduceMeterEvents creates the topic of the events.
func ProduceMeterEvents(ctx context.Context, l *leat.Log, n, customers int) error {
	raw, err := leat.OpenTopic(ctx, l, "events", leat.BytesCodec(), leat.BytesCodec(), leat.TopicConfig{Partitions: MeterPartitions})
	if err != nil {
		return err
	}
	return raw.ProduceAll(ctx, MeterEvents(n, customers))
}

// OpenMeterEvents opens that topic.
func OpenMeterEvents(ctx context.Context, l *leat.Log) (*leat.TypedTopic[string, MeterEvent], error) {
	return leat.OpenTopic(ctx, l, "events", leat.StringCodec(), leat.JSONCodec[MeterEvent](), leat.TopicConfig{Partitions: MeterPartitions})
}

// BuildMeterTotals opens the aggregate of the events, and waits for its build.
func BuildMeterTotals(ctx context.Context, l *leat.Log) (*leat.Aggregate[MeterKey, MeterTotal], *leat.TypedTable[MeterKey, MeterTotal], error) {
	events, err := OpenMeterEvents(ctx, l)
	if err != nil {
		return nil, nil, err
	}
	a, err := leat.OpenAggregate(ctx, events, "totals", leat.TupleCodec[MeterKey](), leat.JSONCodec[MeterTotal](), MeterRows,
		func(_ MeterKey, t *MeterTotal, r MeterRecord) error {
			t.Count, t.Units = t.Count+1, t.Units+r.Value.Units
			return nil
		}, leat.AggregateConfig[MeterKey]{})
	if err != nil {
		return nil, nil, err
	}
	totals, err := a.Sync(ctx)
	return a, totals, err
}
