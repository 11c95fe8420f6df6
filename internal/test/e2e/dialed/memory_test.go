package dialed

import (
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/sim/faultnet"
)

func TestPartlyAdmittedCallsDoNotDeadlock(t *testing.T) {
	for name, x := range map[string]struct{ keyBytes, memoryBytes int }{
		"frames grow":  {400 << 10, 512 << 10},
		"whole frames": {3 << 10, 7 << 10},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(t *testing.T, s *site) {
				var clients [10]*raw
				for i := range clients {
					clients[i] = s.connect("a").open()
				}
				s.net.SlowAll(faultnet.Conditions{Latency: time.Millisecond, BytesPerSecond: 10 << 20})
				call := request(protocol.Get, at("absent", make([]byte, x.keyBytes)))
				assert.Less(t, concurrently(len(clients), func(i int) {
					assert.ErrorIs(t, errorOf(clients[i].exchange(call)), leat.ErrTopicDeleted)
				}), 5*time.Second)
			}, leat.WithKafkaLimits(leat.KafkaLimits{RequestBytes: x.memoryBytes, FetchBytes: x.memoryBytes, MemoryBytes: int64(x.memoryBytes)}))
		})
	}
}

// A session always holds some memory, so the budget is never free as a whole.
func TestLargestCallCanBeRepeated(t *testing.T) {
	run(t, func(t *testing.T, s *site) {
		s.dial("a")
		c, began := s.connect("a").open(), time.Now()
		for range 3 {
			assert.ErrorIs(t, errorOf(c.exchange(request(protocol.Get, at("absent", make([]byte, 1<<20-200))))), leat.ErrTopicDeleted)
		}
		assert.Less(t, time.Since(began), time.Second)
	}, tinyListener)
}

// A retained row must not keep a whole page of a scan in memory.
func TestScanReleasesItsPages(t *testing.T) {
	const views, rowCount, rowBytes = 32, 32, 8 << 10
	run(t, func(t *testing.T, s *site) {
		l := s.dial("a")
		rows := openTable(t, l)
		for i := range byte(rowCount) {
			require.NoError(t, l.Update(t.Context(), func(tx *leat.Tx) error { return tx.Put(rows, []byte{i}, make([]byte, rowBytes)) }))
		}
		heap := func() int {
			time.Sleep(time.Second) // the server drops the acknowledged replies
			var m runtime.MemStats
			runtime.GC()
			runtime.GC() // empties the pools
			runtime.ReadMemStats(&m)
			return int(m.HeapAlloc)
		}
		before := heap()
		var retained []leat.Record
		var nest func(*leat.Tx) error
		nest = func(tx *leat.Tx) error {
			for r, err := range tx.Scan(rows, leat.KeyRange{}) {
				require.NoError(t, err)
				if r.Key[0] == 0 {
					retained = append(retained, r)
				}
			}
			if len(retained) < views {
				return l.View(t.Context(), nest)
			}
			assert.Less(t, heap()-before, views*rowCount*rowBytes/4)
			return nil
		}
		require.NoError(t, l.View(t.Context(), nest))
		require.Len(t, retained, views)
	})
}
