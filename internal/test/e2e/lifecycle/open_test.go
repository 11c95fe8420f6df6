package lifecycle

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/replication"
)

func TestOpenRejectsInvalidConfig(t *testing.T) {
	for name, c := range map[string]leat.Config{
		"Dir":                      {},
		"InMemory":                 {Dir: "x", InMemory: true},
		"CacheBytes":               {CacheBytes: -1},
		"TailCacheBytes":           {TailCacheBytes: -1},
		"MemTableBytes":            {MemTableBytes: 1<<20 - 1},
		"MemTableBytes, above":     {MemTableBytes: 2<<30 + 1},
		"ProducerIDExpiration":     {ProducerIDExpiration: -1},
		"Groups.OffsetsPartitions": {Groups: leat.GroupsConfig{OffsetsPartitions: 1001}},
		"Groups.SessionTimeout":    {Groups: leat.GroupsConfig{SessionTimeout: -1}},
		"Groups.HeartbeatInterval": {Groups: leat.GroupsConfig{HeartbeatInterval: time.Hour}},
		"Groups.MaxMembers":        {Groups: leat.GroupsConfig{MaxMembers: -1}},
		"Groups.OffsetsRetention":  {Groups: leat.GroupsConfig{OffsetsRetention: -time.Second}},
		"max.message.bytes":        {TopicDefaults: leat.TopicConfig{MaxMessageBytes: -1}},
		"partitions":               {TopicDefaults: leat.TopicConfig{Partitions: -1}},
		"TopicDefaults":            {TopicDefaults: leat.TopicConfig{ReplicationFactor: 3}},
		"Cluster.RaftAddr":         {Cluster: nodeConfig("0.0.0.0:7001", "127.0.0.1:9092")},
		"Cluster.ClientAddr":       {Cluster: nodeConfig("127.0.0.1:7001", "[::]:9092")},
		"Cluster.ClientAddr, port": {Cluster: nodeConfig("127.0.0.1:7001", "127.0.0.1:0")},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "Dir" && name != "InMemory" {
				c.InMemory = true
			}
			l, err := leat.Open(t.Context(), c)
			require.Nil(t, l)
			var ce *leat.ConfigError
			require.ErrorAs(t, err, &ce)
			require.ErrorIs(t, err, leat.ErrInvalidConfig)
			require.NotEmpty(t, ce.Property)
			require.NotEmpty(t, ce.Rule)
			require.ErrorContains(t, err, ce.Property)
		})
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := leat.Open(ctx, leat.Config{InMemory: true})
	require.ErrorIs(t, err, context.Canceled)
}

// nodeConfig returns the config of a single-node cluster.
func nodeConfig(raft, client string) *replication.Config {
	return &replication.Config{NodeID: 1, RaftAddr: raft, ClientAddr: client, Insecure: true, Seeds: map[uint64]string{1: raft}}
}

// Plaintext on a non-loopback address requires Insecure. This test opens no Log.
func TestClusterConfigRejectsPlaintextBeyondLoopback(t *testing.T) {
	testenv.NeedsCluster(t)
	for field, change := range map[string]func(c *replication.Config){
		"Cluster.RaftAddr":     func(c *replication.Config) { c.RaftAddr, c.RaftListen = "192.0.2.1:7001", "127.0.0.1:7001" },
		"Cluster.RaftListen":   func(c *replication.Config) { c.RaftListen = "0.0.0.0:7001" },
		"Cluster.ClientListen": func(c *replication.Config) { c.ClientListen = "0.0.0.0:9092" },
		"Cluster.Seeds[2]":     func(c *replication.Config) { c.Seeds[2] = "192.0.2.1:7001" },
	} {
		c := nodeConfig("127.0.0.1:7001", "127.0.0.1:9092")
		c.Insecure = false
		require.NoError(t, leat.Config{Dir: "node", Cluster: c}.Validate())
		change(c)
		var ce *leat.ConfigError
		require.ErrorAs(t, leat.Config{Dir: "node", Cluster: c}.Validate(), &ce, field)
		require.Equal(t, field, ce.Property)
		require.Contains(t, ce.Rule, "Insecure", field)
	}
}

func TestOpenTwice(t *testing.T) {
	dir := t.TempDir()
	l := fixture.Open(t, leat.Config{Dir: dir})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	_, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.ErrorIs(t, err, leat.ErrLocked)
	require.ErrorContains(t, err, dir)
	fixture.Produce(t, l, "t", 0, "a") // the first Log is unaffected
	require.NoError(t, l.Close())
	fixture.Open(t, leat.Config{Dir: dir})
}

// Topic metadata that is malformed or from a newer version fails Open with an error that names the
// topic.
func TestOpenRejectsUnreadableTopicMetadata(t *testing.T) {
	for _, tt := range []struct {
		value string
		want  error
	}{
		{fmt.Sprintf(`{"version":%d,"name":"t"}`, 1+1), leat.ErrNewerFormat},
		{`{"version":1,"name":`, leat.ErrCorrupt},
		{``, leat.ErrCorrupt},
	} {
		fs := db.NewMemFS()
		l := fixture.Open(t, seam.With(leat.Config{}, seam.Machine{FS: fs}))
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		require.NoError(t, fixture.Store(l).Update(func(tx *store.Tx) error { return tx.Set("topic/"+"t", []byte(tt.value)) }))
		require.NoError(t, l.Close())
		_, err := leat.Open(t.Context(), seam.With(leat.Config{}, seam.Machine{FS: fs}))
		require.ErrorIs(t, err, tt.want)
		require.ErrorContains(t, err, "topic/"+"t")
		require.False(t, errors.Is(err, leat.ErrLocked))
	}
}
