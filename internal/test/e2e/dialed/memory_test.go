package dialed

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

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
