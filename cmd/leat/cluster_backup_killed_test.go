package main

import (
	"context"
	"encoding/binary"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

// observedConn reports the API of each request before it sends it.
type observedConn struct {
	net.Conn
	before func(kmsg.Key)
}

func (c observedConn) Write(request []byte) (int, error) {
	c.before(kmsg.Key(binary.BigEndian.Uint16(request[4:])))
	return c.Conn.Write(request)
}

// TestBackupSurvivesKilledBroker kills a broker just before the backup's first request of each kind to
// it. The backup is the same as one of the healthy cluster.
func TestBackupSurvivesKilledBroker(t *testing.T) {
	t.Parallel()
	keys := []kmsg.Key{kmsg.DescribeLogDirs, kmsg.ListGroups, kmsg.ApiVersions, kmsg.Metadata, kmsg.ListOffsets,
		kmsg.DescribeShareGroupOffsets, kmsg.DescribeConfigs, kmsg.Fetch}
	for _, key := range keys[:testenv.Size(2, len(keys))] {
		t.Run(key.Name(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := newMemoryCluster(t, func(cfg *leat.Config) { replication.ConfigOf(cfg.Cluster).ReplicationFactor = 3 })
				c.must("", "topic", "create", "t", "-p", "3")
				for _, partition := range []string{"0", "1", "2"} {
					c.must("a\n", "produce", "t", "--partition", partition)
				}
				client, err := kgo.NewClient(kgo.SeedBrokers(c.ClientAddrs()...), kgo.Dialer(c.Dial))
				require.NoError(t, err)
				defer client.Close()
				time.Sleep(5 * time.Second) // leaders settle
				topics, err := kadm.NewClient(client).ListTopics(t.Context(), "t")
				require.NoError(t, err)
				victim := int(topics["t"].Partitions[0].Leader) // only a leader receives every kind of request
				seed := c.ClientAddrs()[victim%3]
				backUp := func() []string {
					a, fsys := c.app("", new(strings.Builder), new(strings.Builder)), db.NewMemFS()
					a.client.brokers, a.client.timeout = []string{seed}, 9*time.Second // less than kgo waits for a response
					out, err := a.backUp(t.Context(), fsys, "copy", false, nil)
					require.NoError(t, err)
					require.Empty(t, append(out.Warnings, out.LeftOut...))
					return backupContents(t, fsys)
				}
				want := backUp()

				var killed atomic.Bool
				c.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
					conn, err := c.Dial(ctx, network, addr)
					if err != nil || addr != c.ClientAddrs()[victim-1] {
						return conn, err
					}
					return observedConn{conn, func(sent kmsg.Key) {
						if sent == key && !killed.Swap(true) {
							c.Kill(victim)
						}
					}}, nil
				}
				require.Equal(t, want, backUp())
				require.True(t, killed.Load(), "the broker received no such request")
			})
		})
	}
}
