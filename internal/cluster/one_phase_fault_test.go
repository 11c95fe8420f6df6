package cluster_test

import (
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication/replicationtest"
)

// mixedCall is an Update that increments some rows, and produces a mail with the values that it read.
type mixedCall struct {
	ID   int
	Read map[string]int

	start, end time.Time
	err        error
	stored     []leat.Offset // of its mails
}

// Updates take both commit paths on the same rows, while nodes lose power, are wiped or isolated, and connections
// break. The history must be strictly serializable, and each reported outcome true.
func TestMixedCommitPathsUnderFaults(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		seed := testenv.Seed()
		s := newShop(t, replicationtest.WithSeed(seed), replicationtest.WithNodeConfig(func(_ int, c *leat.Config) { seam.Of(c).RaftLogEntries = 64 }))
		link := replicationtest.Link{Latency: 4 * time.Millisecond, Jitter: 6 * time.Millisecond}
		s.SlowAll(link)
		var mu sync.Mutex
		var calls []*mixedCall
		var stop atomic.Bool
		var callers sync.WaitGroup
		for i := range 6 {
			rng := rand.New(rand.NewPCG(seed, uint64(i)))
			callers.Go(func() {
				for ; !stop.Load(); time.Sleep(time.Duration(rng.IntN(100)) * time.Millisecond) {
					if l := s.Node(1 + i%3); l != nil {
						mu.Lock()
						c := &mixedCall{ID: len(calls)}
						calls = append(calls, c)
						mu.Unlock()
						if c.run(t.Context(), l, rng); s.Killed(l) {
							c.err = leat.ErrOutcomeUnknown
						}
					}
				}
			})
		}
		var onePhase, twoPhase int64
		for n := range testenv.Size(4, 40) {
			time.Sleep(time.Second)
			onePhase, twoPhase = max(onePhase, s.sum(onePhaseCommits)), max(twoPhase, s.sum(twoPhaseCommits))
			switch victim := s.Leader("rows", 0); n % 4 {
			case 0:
				s.Crash(50, victim)
				time.Sleep(2 * time.Second)
				s.Start(victim)
			case 1:
				for range 20 {
					s.ResetConnections()
					time.Sleep(100 * time.Millisecond)
				}
			case 2:
				s.Isolate(victim)
				time.Sleep(2 * time.Second)
				s.Rejoin(victim)
			case 3:
				s.Wipe(victim)
				s.Start(victim)
				require.NoError(t, awaitReady(t.Context(), s.Node(victim)))
			}
		}
		stop.Store(true)
		callers.Wait()
		require.Positive(t, min(onePhase, twoPhase))
		time.Sleep(15 * time.Second) // for the transactions of killed nodes to time out
		checkMixedCalls(t, s.Node(1), calls)
	})
}

func awaitReady(ctx context.Context, l *leat.Log) (err error) {
	for range 600 {
		if err = l.Ready(ctx); err == nil {
			break
		}
		time.Sleep(100 * time.Millisecond)
	}
	return err
}

// run makes the call. One without rows reads nothing, so only its receipt prevents a duplicate.
func (c *mixedCall) run(ctx context.Context, l *leat.Log, rng *rand.Rand) {
	ctx, cancel := context.WithTimeout(ctx, []time.Duration{30 * time.Millisecond, 30 * time.Second, 30 * time.Second}[rng.IntN(3)])
	defer cancel()
	keys, far := rng.Perm(6)[:rng.IntN(3)], rng.IntN(3) == 0
	c.start = time.Now()
	defer func() { c.end = time.Now() }()
	c.err = l.Update(ctx, func(tx *leat.Tx) error {
		rows, err := l.Table(ctx, "rows")
		if err != nil {
			return err
		}
		mail := mixedCall{ID: c.ID, Read: make(map[string]int)}
		for _, n := range keys {
			key := strconv.Itoa(n)
			row, _, err := tx.Get(rows, []byte(key))
			mail.Read[key], _ = strconv.Atoi(string(row)) // 0 without a row
			if err := errors.Join(err, tx.Put(rows, []byte(key), []byte(strconv.Itoa(mail.Read[key]+1)))); err != nil {
				return err
			}
		}
		value, err := json.Marshal(mail)
		if far {
			err = errors.Join(err, tx.Produce(leat.Record{Topic: "far"}))
		}
		return errors.Join(err, tx.Produce(leat.Record{Topic: "mails", Value: value}))
	})
}

func checkMixedCalls(t *testing.T, l *leat.Log, calls []*mixedCall) {
	writes := make(map[string]int)
	var latest *mixedCall // of the calls so far in the log, the one that started last
	for _, r := range allRecords(t, l, "mails") {
		var mail mixedCall
		require.NoError(t, json.Unmarshal(r.Value, &mail))
		c := calls[mail.ID]
		c.stored = append(c.stored, r.Offset)
		// All calls write one partition, and hold their rows until they have. So the log is a serial order.
		for key, read := range mail.Read {
			assert.Equal(t, writes[key], read, "call %d read row %s", c.ID, key)
			writes[key]++
		}
		if latest != nil && c.err == nil {
			assert.False(t, c.end.Before(latest.start), "call %d had returned before call %d began, but follows it", c.ID, latest.ID)
		}
		if latest == nil || c.start.After(latest.start) {
			latest = c
		}
	}
	for key, n := range writes {
		assert.Equal(t, n, rowNumber(t, l, key), "row %s", key)
	}
	for _, c := range calls {
		switch {
		case c.err == nil:
			assert.Len(t, c.stored, 1, "call %d succeeded", c.ID)
		case errors.Is(c.err, leat.ErrOutcomeUnknown):
			assert.LessOrEqual(t, len(c.stored), 1, "call %d", c.ID)
		default:
			assert.Empty(t, c.stored, "call %d failed: %v", c.ID, c.err)
		}
	}
}
