// Timetravel reads a topic by timestamp: what did the sensors report at 14:30, and in the half hour
// that followed?
//
//	go run ./examples/timetravel
//
// It stores a day of readings, one per minute from each of three sensors. It then reads parts of
// that day in three ways: looking up a partition's offset for a timestamp, starting a consumer at a
// timestamp, and seeking a consumer backward. It exits with status 1 if the results differ from the
// stored readings.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/leatlog/leat"
)

const (
	topic   = "readings"
	sensors = 3
)

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "timetravel:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "leat-timetravel")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	log, err := leat.Open(ctx, leat.Config{Dir: dir})
	if err != nil {
		return err
	}
	defer log.Close()

	midnight := time.Now().UTC().Truncate(24 * time.Hour).Add(-48 * time.Hour)
	if err := store(ctx, log, midnight); err != nil {
		return fmt.Errorf("storing readings: %w", err)
	}
	if err := lookUp(ctx, log, midnight); err != nil {
		return fmt.Errorf("looking up a reading: %w", err)
	}
	if err := replay(ctx, log, midnight); err != nil {
		return fmt.Errorf("replaying readings: %w", err)
	}
	return log.Close()
}

// store produces a day of readings. Each value is the minute of the day, so that it can be verified
// later. One reading arrives an hour late.
func store(ctx context.Context, log *leat.Log, midnight time.Time) error {
	if _, err := log.CreateTopic(ctx, topic, leat.TopicConfig{Partitions: sensors}); err != nil {
		return err
	}
	p, err := log.NewProducer(leat.WithPartitioner(leat.ManualPartitioner))
	if err != nil {
		return err
	}
	produce := func(sensor, minute int) {
		p.Produce(ctx, leat.Record{
			Topic:     topic,
			Partition: int32(sensor),
			Timestamp: midnight.Add(time.Duration(minute) * time.Minute),
			Value:     strconv.AppendInt(nil, int64(minute), 10),
		}, nil)
	}
	const late = 14*60 + 10 // minute of the first sensor's late reading
	for minute := range 24 * 60 {
		for sensor := range sensors {
			if sensor != 0 || minute != late {
				produce(sensor, minute)
			}
		}
		if minute == late+60 {
			produce(0, late)
		}
	}
	return p.Close() // flushes buffered records and returns the first error
}

// lookUp finds a single reading by timestamp.
func lookUp(ctx context.Context, log *leat.Log, midnight time.Time) error {
	t, err := log.Topic(ctx, topic)
	if err != nil {
		return err
	}
	part, err := t.Partition(1)
	if err != nil {
		return err
	}
	halfPastTwo := midnight.Add(14*time.Hour + 30*time.Minute)
	offset, at, err := part.OffsetForTime(ctx, halfPastTwo)
	if err != nil {
		return err
	}
	fmt.Printf("sensor 1 at %s: offset %d\n", at.UTC().Format(time.TimeOnly), offset)
	if offset != 14*60+30 || !at.Equal(halfPastTwo) {
		return fmt.Errorf("got offset %d at %v, want %d at %v", offset, at, 14*60+30, halfPastTwo)
	}
	return nil
}

// replay reads half an hour from all sensors, then seeks back to the morning.
func replay(ctx context.Context, log *leat.Log, midnight time.Time) error {
	from := midnight.Add(14*time.Hour + 30*time.Minute)
	c, err := log.NewConsumer(leat.Assign(topic), leat.StartAt(leat.AtTime(from)))
	if err != nil {
		return err
	}
	defer c.Close()
	if err := readHalfHour(ctx, c, from); err != nil {
		return err
	}
	from = midnight.Add(6 * time.Hour)
	if err := c.SeekToTime(ctx, from); err != nil {
		return err
	}
	return readHalfHour(ctx, c, from)
}

// readHalfHour consumes from the current position until every sensor is past the half hour that
// starts at from.
func readHalfHour(ctx context.Context, c *leat.Consumer, from time.Time) error {
	to := from.Add(30 * time.Minute)
	past := make(map[int32]bool)
	readings, late := 0, 0
	for r, err := range c.Records(ctx) {
		if err != nil {
			return err
		}
		switch {
		case r.Timestamp.Before(from):
			late++ // arrived late: a timestamp sets the start offset but does not filter records
		case r.Timestamp.Before(to):
			if want := strconv.Itoa(r.Timestamp.UTC().Hour()*60 + r.Timestamp.UTC().Minute()); string(r.Value) != want {
				return fmt.Errorf("%s/%d@%d at %v is %q, want %q", r.Topic, r.Partition, r.Offset, r.Timestamp, r.Value, want)
			}
			readings++
		default:
			past[r.Partition] = true
		}
		if len(past) == sensors {
			break
		}
	}
	fmt.Printf("%s to %s: %d readings\n", from.Format(time.TimeOnly), to.Format(time.TimeOnly), readings)
	if readings != 30*sensors {
		return fmt.Errorf("got %d readings (and %d late), want %d", readings, late, 30*sensors)
	}
	return nil
}
