package scenario

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"time"
)

const failoverPartitions = 3

// failover slowly sends numbered records with acks=all, one at a time, and reads them back. Each
// must be stored once and in order, regardless of broker failures. The driver creates the topic.
func (r *runner) failover(ctx context.Context, topic string) (note string, err error) {
	p, err := r.client.NewProducer(ctx)
	if err != nil {
		return "", err
	}
	defer func() {
		if closeErr := p.Close(); err == nil {
			err = closeErr
		}
	}()
	ticker := time.NewTicker(max(r.env.FailoverInterval, time.Millisecond))
	defer ticker.Stop()
	var longest time.Duration
	for i := range r.env.FailoverRecords {
		began := time.Now()
		rec := Record{Partition: i % failoverPartitions, Value: fmt.Append(nil, i), Timestamp: r.env.StartMillis + int64(i)}
		if err := p.Send(ctx, topic, rec); err != nil {
			return "", fmt.Errorf("record %d: %w", i, err)
		}
		longest = max(longest, time.Since(began))
		if (i+1)%25 == 0 {
			fmt.Fprintf(r.out, "@ progress %d\n", i+1)
			if _, err := io.Copy(io.Discard, os.Stdin); err != nil { // blocks until all clients have started
				return "", err
			}
		}
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
	for part := range failoverPartitions {
		if err := r.checkFailover(ctx, topic, part, !p.Idempotent()); err != nil {
			return "", fmt.Errorf("partition %d: %w", part, err)
		}
	}
	return fmt.Sprintf("longest wait for an ack %d ms", longest.Milliseconds()), nil
}

// follow consumes the failover records as a group member. The driver verifies the reads and
// commits, and terminates the program.
func (r *runner) follow(ctx context.Context, protocol Protocol) error {
	return r.client.Follow(ctx, protocol, r.env.FailoverGroup, r.env.Prefix+"-failover", Follower{r.out})
}

// Follower reports a group member's reads and commits to the driver.
type Follower struct{ out io.Writer }

// Read reports a record and returns whether to commit the offset after it before reading the next
// record.
func (f Follower) Read(r Record) (commit bool) {
	fmt.Fprintf(f.out, "@ read %d %d\n", r.Partition, r.Offset)
	return r.Offset%10 == 9 || string(r.Value) == "end"
}

// Committed reports that the commit of the offset after r was acknowledged.
func (f Follower) Committed(r Record) {
	fmt.Fprintf(f.out, "@ committed %d %d\n", r.Partition, r.Offset+1)
}

// checkFailover verifies one partition. It first appends an end marker, so that reading the
// expected number of records cannot miss a duplicate of the last one. If repeats is set,
// consecutive duplicates caused by retries are allowed.
func (r *runner) checkFailover(ctx context.Context, topic string, part int, allowDuplicates bool) error {
	end := Record{Partition: part, Value: []byte("end"), Timestamp: r.env.StartMillis}
	if err := r.client.Produce(ctx, topic, ProduceConfig{Codec: "none"}, []Record{end}); err != nil {
		return err
	}
	var want []string
	for i := part; i < r.env.FailoverRecords; i += failoverPartitions {
		want = append(want, fmt.Sprint(i))
	}
	want = append(want, "end")
	for n := len(want); ; {
		recs, err := r.client.Read(ctx, topic, part, Position{}, n)
		if err != nil {
			return err
		}
		got := make([]string, len(recs))
		for i, rec := range recs {
			got[i] = string(rec.Value)
		}
		distinct := slices.Compact(slices.Clone(got))
		if allowDuplicates {
			if more := len(want) + len(got) - len(distinct); more > n {
				n = more
				continue
			}
			got = distinct
		}
		return SameValues(got, want)
	}
}
