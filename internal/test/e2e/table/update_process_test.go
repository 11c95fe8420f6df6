package table

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/procs"
	"github.com/leatlog/leat/internal/test/testenv"
)

// numbered returns records 0 to n-1 for a topic.
func numbered(topic string, n int) []leat.Record {
	rs := make([]leat.Record, n)
	for i := range rs {
		rs[i] = leat.Record{Topic: topic, Key: []byte(strconv.Itoa(i)), Value: []byte(strconv.Itoa(i))}
	}
	return rs
}

func numbers(n int) []string {
	out := make([]string, n)
	for i := range out {
		out[i] = strconv.Itoa(i)
	}
	slices.Sort(out)
	return out
}

// An error rolls back its record's writes, and the record is redelivered.
func TestProcess(t *testing.T) {
	l := fixture.Open(t, leat.Config{AutoCreateTopics: true})
	fixture.CreateTopic(t, l, "in", leat.TopicConfig{Partitions: 3})
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), numbered("in", 100)...)
	require.NoError(t, err)

	failure := errors.New("failure")
	calls := 0
	var failed string
	var kept *leat.Tx
	process := func(ctx context.Context, fn func() error) error {
		return l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) error {
			calls++
			kept = tx
			if err := tx.Produce(leat.Record{Topic: "out", Value: r.Value}, leat.Record{Topic: "odd", Value: []byte(r.Value)}); err != nil {
				return err
			}
			failed = string(r.Value)
			return fn()
		}, leat.WithAutoCommit(1))
	}
	require.ErrorIs(t, process(fixture.Context(t), func() error {
		if calls == 40 {
			return failure
		}
		return nil
	}), failure)
	require.Len(t, stored(t, l, "out"), 39)
	require.NotContains(t, stored(t, l, "out"), failed)
	require.ErrorIs(t, kept.Produce(leat.Record{Topic: "out"}), leat.ErrTxDone)

	err = process(fixture.Context(t), func() error { panic("oh") })
	require.ErrorContains(t, err, "Process function panicked: oh")
	require.ErrorContains(t, err, "update_process_test.go", "where")
	ctx, cancel := context.WithCancel(fixture.Context(t))
	require.ErrorIs(t, process(ctx, func() error {
		if calls == 102 { // including the failure and the panic
			cancel()
		}
		return nil
	}), context.Canceled)
	require.Equal(t, numbers(100), stored(t, l, "out"))
	require.Equal(t, numbers(100), stored(t, l, "odd"))

	require.NoError(t, l.Update(t.Context(), func(*leat.Tx) error { return nil }))
	require.ErrorIs(t, l.Process(t.Context(), "g", nil, func(*leat.Tx, leat.Record) error { return nil }), leat.ErrInvalidConfig)
	require.ErrorIs(t, l.Process(fixture.Context(t), "none", []string{"in"}, nil), leat.ErrInvalidConfig, "before it has a record")
	require.ErrorIs(t, l.Update(t.Context(), nil), leat.ErrInvalidConfig)
}

// A function that exceeds the max poll interval fails Process, instead of getting the same record
// forever.
func TestProcessExceedsMaxPollInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{})
		fixture.CreateTopic(t, l, "in", leat.TopicConfig{Partitions: 1})
		fixture.CreateTopic(t, l, "out", leat.TopicConfig{Partitions: 1})
		fixture.Produce(t, l, "in", 0, "quick", "slow")
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err := l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) error {
			if string(r.Value) == "slow" {
				time.Sleep(2 * time.Minute)
			}
			return tx.Produce(leat.Record{Topic: "out", Value: r.Value})
		}, leat.WithMaxPollInterval(time.Minute))
		require.ErrorIs(t, err, leat.ErrMaxPollInterval)
		require.Equal(t, []string{"quick"}, stored(t, l, "out"))
	})
}

// The output of many records exceeds both one batch and one commit.
func TestProcessLarge(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	fixture.CreateTopic(t, l, "in", leat.TopicConfig{Partitions: 1})
	fixture.CreateTopic(t, l, "out", leat.TopicConfig{Partitions: 1, MaxMessageBytes: 100 << 10})
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), numbered("in", 60)...)
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(fixture.Context(t))
	pad := strings.Repeat(" ", 30<<10)
	err = l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) error {
		if string(r.Value) == "59" {
			defer cancel()
		}
		return tx.Produce(leat.Record{Topic: "out", Value: append(slices.Clone(r.Value), pad...)}, leat.Record{Topic: "out", Value: append(slices.Clone(r.Value), pad...)})
	})
	require.ErrorIs(t, err, context.Canceled)
	require.Len(t, stored(t, l, "out"), 120)

	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "in"})
	require.NoError(t, err)
	var large *leat.TxTooLargeError
	require.ErrorAs(t, l.Process(fixture.Context(t), "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) error {
		return tx.Produce(slices.Repeat([]leat.Record{{Topic: "out", Value: []byte(pad)}}, 4)...)
	}), &large)
	require.Len(t, stored(t, l, "out"), 120)
}

// Process calls start, stop and are removed from their group, with occasional power losses. Each
// input record must be processed exactly once.
func TestProcessSurvivesPowerLoss(t *testing.T) {
	const records = 1500
	disk := faultdisk.NewMem()
	l, err := leat.Open(t.Context(), seam.With(leat.Config{}, seam.Machine{FS: disk}))
	require.NoError(t, err)
	fixture.CreateTopic(t, l, "in", leat.TopicConfig{Partitions: 4})
	fixture.CreateTopic(t, l, "out", leat.TopicConfig{Partitions: 3})
	fixture.CreateTopic(t, l, "copy", leat.TopicConfig{Partitions: 1})
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), numbered("in", records)...)
	require.NoError(t, err)
	rnd := rand.New(rand.NewPCG(7, 7))
	crashes, thrown := 0, 0
	for done := 0; done < records; done = len(stored(t, l, "out")) {
		ctx, cancel := context.WithCancel(fixture.Context(t))
		var calls atomic.Int64
		enough := make(chan struct{})
		at := 1 + rnd.Int64N(min(400, int64(records-done)))
		var wg sync.WaitGroup
		for range 2 {
			wg.Go(func() {
				err := l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) error {
					switch n := calls.Add(1); {
					case n == at:
						close(enough)
					case n > at: // power is lost now
						<-ctx.Done()
						return ctx.Err()
					}
					return tx.Produce(leat.Record{Topic: "out", Key: r.Key, Value: r.Value}, leat.Record{Topic: "copy", Value: r.Value})
				})
				if !errors.Is(err, context.Canceled) {
					t.Error(err)
				}
			})
		}
		<-enough
		if thrown == 0 || rnd.IntN(2) == 0 {
			fixture.RemoveAnyMember(t, l, "g")
			thrown++
		}
		crashed := disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: []int{0, 50, 100}[rnd.IntN(3)], RNG: rnd})
		cancel()
		wg.Wait()
		if crashes == 0 || rnd.IntN(3) > 0 {
			require.NoError(t, l.Close())
			disk = crashed
			l, err = leat.Open(t.Context(), seam.With(leat.Config{}, seam.Machine{FS: disk}))
			require.NoError(t, err)
			crashes++
		}
	}
	require.Equal(t, numbers(records), stored(t, l, "out"))
	require.Equal(t, numbers(records), stored(t, l, "copy"))
	require.NoError(t, l.Close())
	t.Logf("%d losses of power, %d members thrown out", crashes, thrown)
	require.Positive(t, crashes*thrown)
}

// TestProcessKilled repeatedly sends SIGKILL to a process while it processes records. Each must be
// processed exactly once.
func TestProcessKilled(t *testing.T) {
	testenv.SoakOnly(t, "kills processes")
	t.Parallel()
	const records = 20_000
	dir := t.TempDir()
	l, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.NoError(t, err)
	fixture.CreateTopic(t, l, "in", leat.TopicConfig{Partitions: 4})
	fixture.CreateTopic(t, l, "out", leat.TopicConfig{Partitions: 3})
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), numbered("in", records)...)
	require.NoError(t, err)
	require.NoError(t, l.Close())
	rnd := rand.New(rand.NewPCG(3, 0))
	kills := 0
	for ended := false; !ended; {
		child := procs.StartTest(t, "TestProcessKilledChild", dir)
		after := 1 + rnd.IntN(5000) // records that the child starts before the kill
		for line := range child.Lines() {
			require.NotContains(t, line, "--- FAIL")
			if line != "record" {
				continue
			}
			if after--; after == 0 {
				if err := child.Kill(); !errors.Is(err, procs.ErrEnded) {
					require.NoError(t, err)
				}
				kills++
			}
		}
		ended = child.Wait(t.Context()) == nil
		require.Less(t, kills, 100, "no progress")
	}
	l = fixture.Open(t, leat.Config{Dir: dir})
	times := make(map[string]int)
	for _, v := range stored(t, l, "out") {
		times[v]++
	}
	for i := range records {
		require.Equal(t, 1, times[strconv.Itoa(i)], "outcomes of record %d", i)
	}
	require.Positive(t, kills)
	t.Logf("killed %d times", kills)
}

// TestProcessKilledChild is the process that TestProcessKilled kills. It exits once all records are
// processed.
func TestProcessKilledChild(t *testing.T) {
	dir := procs.TestArgs(t)[0]
	l := fixture.Open(t, leat.Config{Dir: dir})
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	left := make(map[int32]leat.Offset) // only partitions with unprocessed records
	topic, err := l.Topic(ctx, "in")
	require.NoError(t, err)
	for n := range int32(topic.NumPartitions()) {
		part, err := topic.Partition(n)
		require.NoError(t, err)
		info, err := part.Info(ctx)
		require.NoError(t, err)
		left[n] = info.HighWatermark
	}
	if lags, err := l.GroupLag(ctx, "g"); err == nil {
		for _, lag := range lags {
			if lag.Lag == 0 {
				delete(left, lag.Partition)
			}
		}
	}
	if len(left) == 0 {
		return
	}
	require.ErrorIs(t, l.Process(ctx, "g", []string{"in"}, func(tx *leat.Tx, r leat.Record) error {
		fmt.Println("record")
		if r.Offset == left[r.Partition]-1 {
			if delete(left, r.Partition); len(left) == 0 {
				defer cancel() // Produce needs the ctx
			}
		}
		return tx.Produce(leat.Record{Topic: "out", Key: r.Key, Value: r.Value})
	}), context.Canceled)
}
