package kafkatest

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestProxyInjectsRecordedFaults(t *testing.T) {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(2), kfake.SeedTopics(8, "orders"))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	p := NewProxy(t, cluster.ListenAddrs()[0])
	ends := func() string {
		offsets, err := kadm.NewClient(Client(t, p.Addr(), kgo.RequestRetries(0))).ListEndOffsets(Context(t), "orders")
		return fmt.Sprint(offsets, err)
	}
	want := ends()

	brokers, err := kadm.NewClient(Client(t, p.Addr())).ListBrokers(Context(t))
	require.NoError(t, err)
	for _, b := range brokers {
		addr := fmt.Sprintf("%s:%d", b.Host, b.Port)
		require.NotContains(t, cluster.ListenAddrs(), addr)
		require.Contains(t, cluster.ListenAddrs(), p.RestoreAddrs(addr))
	}

	kinds := map[FaultKind]bool{}
	for _, f := range p.Faults() {
		if f.Key != kmsg.ListOffsets || f.Skip > 0 {
			continue
		}
		require.False(t, f.Undetectable, f)
		f.Repeat, kinds[f.Kind] = true, true
		p.Inject(f)
		require.NotEqual(t, want, ends(), f)
		require.True(t, p.Injected(), f)
	}
	require.Len(t, kinds, 4)

	p.Inject(Fault{})
	require.Equal(t, want, ends())
	require.False(t, p.Injected())
}
