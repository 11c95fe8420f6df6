package kafka

import (
	"io"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/replication/replicationtest"
)

func TestFailedControllerLookupReconnectsLibrdkafka(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := replicationtest.NewCluster(t, 3)
		lookUp := func(software string, found bool) *kafkatest.Conn {
			nc, err := c.Dial(t.Context(), "tcp", c.ClientAddrs()[0])
			require.NoError(t, err)
			conn := kafkatest.Wrap(t, nc)
			conn.RoundTrip(&kmsg.ApiVersionsRequest{Version: 3, ClientSoftwareName: software, ClientSoftwareVersion: "1"})
			resp := conn.RoundTrip(&kmsg.MetadataRequest{Version: 12, Topics: []kmsg.MetadataRequestTopic{}})
			require.Equal(t, found, resp.(*kmsg.MetadataResponse).ControllerID >= 0)
			return conn
		}
		read := func(conn *kafkatest.Conn, wait time.Duration) error {
			require.NoError(t, conn.SetReadDeadline(time.Now().Add(wait)))
			_, err := conn.Read(make([]byte, 1))
			return err
		}
		c.Partition([]int{1}, []int{2, 3})
		require.Eventually(t, func() bool { return c.Node(1).Metrics().Cluster.NoQuorum }, time.Minute, 100*time.Millisecond)
		plain, binding := lookUp("librdkafka", false), lookUp("confluent-kafka-python", false)
		other, busy := lookUp("kgo", false), lookUp("librdkafka", false)
		busy.RoundTrip(kmsg.NewPtrDescribeClusterRequest())
		require.ErrorIs(t, read(plain, 2*time.Second), os.ErrDeadlineExceeded, "there is no controller yet")

		c.Heal()
		require.ErrorIs(t, read(plain, time.Minute), io.EOF)
		require.ErrorIs(t, read(binding, time.Minute), io.EOF)
		require.ErrorIs(t, read(lookUp("librdkafka", true), 2*time.Second), os.ErrDeadlineExceeded)
		require.ErrorIs(t, read(other, time.Millisecond), os.ErrDeadlineExceeded)
		require.ErrorIs(t, read(busy, time.Millisecond), os.ErrDeadlineExceeded)
	})
}
