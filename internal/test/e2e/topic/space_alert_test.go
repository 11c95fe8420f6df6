package topic

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func TestAlertPrecedesFullDisk(t *testing.T) {
	for _, top := range topologies[:2] {
		t.Run(top.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := newMachines(t, top.nodes)
				m.short = top.short(1)
				fixture.CreateTopic(m, m.log(), target, plainTopic)
				alerts := func(id int) string { return strings.Join(m.node(id).Alerts(), "\n") }
				p := m.newProducer()
				defer p.Close()
				write := func() {
					require.NoError(m, fixture.OnlyError(p.ProduceSync(m.Context(), leat.Record{Topic: target, Value: m.random(mib / 2)})))
					time.Sleep(time.Second)
				}
				m.leave(16 * mib)
				write()
				require.NotContains(m, alerts(1), "nearly full")

				for !strings.Contains(alerts(1), "nearly full") {
					write()
				}
				for range 4 {
					write()
				}
				for _, id := range m.short {
					require.Regexp(m, `(?s)nearly full.*without a retention on the disk are "target"`, alerts(id))
				}
				require.Equal(m, top.nodes, m.logs.Count("disk nearly full"))

				for _, id := range m.short {
					m.disks[id-1].Vacate()
				}
				time.Sleep(3 * time.Second)
				require.NotContains(m, alerts(1), "disk", "without a further write")
			})
		})
	}
}
