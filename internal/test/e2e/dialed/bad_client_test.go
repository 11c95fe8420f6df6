package dialed

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultnet"
)

// One address can exhaust this listener.
var smallListener = leat.WithKafkaLimits(leat.KafkaLimits{RequestBytes: 1 << 20, FetchBytes: 1 << 20, MemoryBytes: 5 << 20, MemoryBytesPerAddr: 5 << 20})

// behavior is what a client does after its requests. Each includes the earlier ones.
type behavior int

const (
	silent behavior = iota
	pings
	reads
	acknowledges
)

// misbehave repeats a request in the background. The returned function closes the connection.
func (c *raw) misbehave(body []byte, times int, b behavior) (stop func()) {
	var running sync.WaitGroup
	var replies atomic.Uint64
	running.Go(func() {
		for i := 0; i < times && c.start(body) == nil; i++ {
		}
		for ; b >= pings && c.send(kindPing, 0, nil) == nil; c.received += replies.Swap(0) {
			time.Sleep(time.Second)
		}
	})
	running.Go(func() {
		for b >= reads {
			if frame, err := c.read(); err != nil {
				return
			} else if frame[0] == kindReply && b == acknowledges {
				replies.Add(1)
			}
		}
	})
	return func() {
		c.Close()
		running.Wait()
	}
}

func TestBadClientDelaysOthersForABoundedTime(t *testing.T) {
	turn := func(lease time.Duration) []byte {
		return request(protocol.TakeTurn, protocol.TurnRequest{Claim: list(at("rows", protocol.Span{Write: true})), Lease: lease})
	}
	get := request(protocol.Get, at("rows", []byte("k")))
	view := request(protocol.Read, protocol.ReadRequest{Kind: engine.ReadRow, In: ref("rows"), Keys: storetype.KeyRange{From: make([]byte, 1012<<10)}})
	for name, x := range map[string]struct {
		request []byte
		times   int
		behavior
		seconds float64
	}{
		"dies in a turn":          {turn(time.Hour), 1, silent, 10},
		"hangs in a turn":         {turn(0), 1, acknowledges, 2},
		"hangs in a long turn":    {turn(time.Hour), 1, acknowledges, 30},
		"queues turns":            {turn(29 * time.Second), 300, acknowledges, 60},
		"dies with replies":       {get, 30, silent, 10},
		"never reads":             {get, 30, pings, 32},
		"never acknowledges":      {get, 30, reads, 32},
		"floods":                  {request(protocol.Time, none{}), 4000, reads, 32},
		"floods and never reads":  {request(protocol.Time, none{}), 4000, pings, 32},
		"keeps its large request": {view, 5, acknowledges, 32},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, s *site) {
				c, l := prepare(s.log, s.connect("bad")), s.dial("good")
				must(c, protocol.Commit, protocol.CommitRequest{Batches: list(at("rows", batchOf(t, recordbatch.None, 200<<10)))})
				rows, began := openTable(t, l), time.Now()
				stop := c.misbehave(x.request, x.times, x.behavior)
				defer stop()
				time.Sleep(500 * time.Millisecond) // until the server has reclaimed what it can
				ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
				defer cancel()
				require.NoError(t, l.Update(ctx, func(tx *leat.Tx) error { return increment(tx, rows, "k") }))
				t.Log("delay:", time.Since(began))
				assert.Greater(t, time.Since(began), time.Second, "the bad client had no effect")
				assert.Less(t, time.Since(began).Seconds(), x.seconds+0.5)
				assert.Zero(t, l.Metrics().Dial.SessionsLost)
				require.NoError(t, l.Close())
				stop()
				assert.LessOrEqual(t, s.awaitIdle(), 10*time.Second)
			}, smallListener)
		})
	}
}

func TestFloodDelaysNoOtherAddress(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		defer s.connect("bad").open().misbehave(request(protocol.Time, none{}), 1000, pings)()
		synctest.Wait()
		require.InDelta(t, 1<<20, s.log.Metrics().Kafka.RequestBytes, 8<<10)
		began := time.Now()
		requireHealthy(t, s.dial("good"))
		require.Less(t, time.Since(began), time.Second)
	}, leat.WithKafkaLimits(leat.KafkaLimits{RequestBytes: 1 << 20, FetchBytes: 1 << 20, MemoryBytes: 2 << 20}))
}

func TestBackpressureFailsAndStallsNoCall(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		var clients sync.WaitGroup
		var updates []func() error
		for i := range byte(8) {
			l := s.dial("a")
			rows := openTable(t, l)
			updates = append(updates, func() error {
				return l.Update(t.Context(), func(tx *leat.Tx) error {
					if _, _, err := tx.Get(rows, []byte("absent")); err != nil {
						return err
					}
					return tx.Put(rows, []byte{i}, make([]byte, 300<<10))
				})
			})
		}
		s.net.SlowAll(faultnet.Conditions{Latency: time.Millisecond, BytesPerSecond: 100 << 20})
		began := time.Now()
		for _, update := range updates {
			clients.Go(func() {
				for range 3 {
					assert.NoError(t, update())
				}
			})
		}
		clients.Wait()
		require.Less(t, time.Since(began), 5*time.Second)
	}, leat.WithKafkaLimits(leat.KafkaLimits{RequestBytes: 1 << 20, FetchBytes: 1 << 20, MemoryBytes: 1 << 20}))
}
