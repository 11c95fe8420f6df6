package main

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/internal/wire"
	"github.com/leatlog/leat/leattest"
)

// backUpTo runs the backup command against addr, into the directory "copy" of a file system.
func backUpTo(t *testing.T, fsys db.FS, addr string, timeout time.Duration) (backupResult, error) {
	a := newApp(nil, io.Discard, io.Discard, func(string) string { return "" })
	a.client.addFlags(new(pflag.FlagSet), a.Getenv)
	a.client.brokers, a.client.timeout = []string{addr}, timeout
	return a.backUp(testContext(t), fsys, "copy", false, nil)
}

// backupContents describes everything in a backup, a sorted line for each item. It opens only
// the store, so the directory remains a backup.
func backupContents(t *testing.T, fsys db.FS) (lines []string) {
	t.Helper()
	add := func(a ...any) { lines = append(lines, fmt.Sprintln(a...)) }
	defaults, err := backup.ReadDefaults(fsys, "copy")
	require.NoError(t, err)
	add(defaults.Topics, defaults.OffsetsRetentionMinutes)

	s, err := store.Open(db.Options{Dir: "copy", FS: fsys, CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }()
	record, err := backup.Load(s)
	require.NoError(t, err)
	require.True(t, record.Whole)
	for _, c := range record.Configured {
		add(c)
	}
	for _, topic := range record.Topics {
		add(topic.Name, topic.ID, topic.Properties)
		for i, id := range topic.PartitionIDs {
			p, err := s.Partition(id)
			require.NoError(t, err)
			var f storetype.Fetch
			require.NoError(t, p.Read(&f, p.LogStart(), 1<<20))
			add(topic.Name, i, p.LogStart(), p.HighWatermark(), fmt.Sprintf("%x", f.Batches))
		}
	}
	slices.Sort(lines)
	return lines
}

// TestClusterBackupWithFaultyResponses fails, empties and truncates each response that a backup
// depends on, one at a time. The backup is complete, or the command fails and leaves none.
func TestClusterBackupWithFaultyResponses(t *testing.T) {
	t.Parallel()
	l, err := leat.Open(t.Context(), leat.Config{InMemory: true, TopicDefaults: leat.TopicConfig{Retention: leat.Forever},
		Groups: leat.GroupsConfig{OffsetsPartitions: 1, OffsetsRetention: 30 * 24 * time.Hour}})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, l.Close()) })
	addr := leattest.ServeKafka(t, l, leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, SuperUsers: []string{"ANONYMOUS"},
		Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}))
	in, _ := leatOn(t, addr)
	in("", "topic", "create", "a", "z", "-p", "2", "-c", "segment.ms=1000")
	for _, topic := range []string{"a", "z", "z"} {
		in("1\tx\n2\tx\n3\tx\n4\tx\n", "produce", topic, "-K", `\t`)
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(addr))
	require.NoError(t, err)
	defer client.Close()
	for _, name := range []string{"g", "h"} {
		require.NoError(t, l.SetGroupOffsets(t.Context(), name, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "a"}: {Offset: 1}}))
		in("", "acl", "allow", name, "read", "topic:"+name)
		in("", "quota", "set", "--of-user", name, "--produce", "1MiB")
		req := kmsg.NewPtrIncrementalAlterConfigsRequest()
		req.Resources = []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: name + "h",
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: "consumer.session.timeout.ms", Value: new("60000")}}}}
		resp, err := req.RequestWith(t.Context(), client)
		require.NoError(t, errors.Join(err, kerr.ErrorForCode(resp.Resources[0].ErrorCode)))
	}

	clean, fsys := kafkatest.NewProxy(t, addr), db.NewMemFS()
	_, err = backUpTo(t, fsys, clean.Addr(), time.Minute)
	require.NoError(t, err)
	want := backupContents(t, fsys)
	require.Len(t, want, 1+7+3+5) // defaults, configured resources, topics, partitions

	faults := clean.Faults()
	for _, f := range clean.Faults() {
		// A persistent fault gets past the retries. One that is a valid response can be noticed only
		// in Metadata. Records that never arrive are awaited for half a minute, which is too long here.
		if f.Repeat = true; f.Skip == 0 && (!f.Undetectable || f.Key == kmsg.Metadata) && (f.Key != kmsg.Fetch || f.Kind == kafkatest.Fail) {
			faults = append(faults, f)
		}
	}
	for i, f := range faults {
		if i%testenv.Size(7, 1) != 0 {
			continue
		}
		t.Run(f.String(), func(t *testing.T) {
			t.Parallel()
			p, fsys, timeout := kafkatest.NewProxy(t, addr), db.NewMemFS(), 5*time.Second
			if p.Inject(f); f.Repeat {
				timeout = 250 * time.Millisecond
			}
			out, err := backUpTo(t, fsys, p.Addr(), timeout)
			if err == nil {
				require.Equal(t, want, backupContents(t, fsys), "%+v", out)
				return
			}
			t.Log(err)
			_, err = fsys.Stat("copy")
			require.ErrorIs(t, err, fs.ErrNotExist)
		})
	}
}

// TestClusterBackupWithLaggingBroker makes each of three brokers in turn miss the newest topic and
// partition. The backup has both, or fails; a deleted topic is dropped.
func TestClusterBackupWithLaggingBroker(t *testing.T) {
	t.Parallel()
	c, err := kfake.NewCluster(kfake.NumBrokers(3), kfake.SeedTopics(3, "grown", "new", "old"))
	require.NoError(t, err)
	defer c.Close()
	in, _ := leatOn(t, c.ListenAddrs()[0])
	for _, topic := range []string{"grown", "new"} {
		in("1\tx\n2\tx\n3\tx\n4\tx\n5\tx\n", "produce", topic, "-K", `\t`)
	}
	fsys := db.NewMemFS()
	_, err = backUpTo(t, fsys, c.ListenAddrs()[0], time.Minute)
	require.NoError(t, err)
	want := backupContents(t, fsys)

	var lagging atomic.Int32
	client, err := kgo.NewClient(kgo.SeedBrokers(c.ListenAddrs()...))
	require.NoError(t, err)
	defer client.Close()
	current, err := kmsg.NewPtrMetadataRequest().RequestWith(t.Context(), client)
	require.NoError(t, err)
	c.ControlKey(kmsg.Metadata.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		c.KeepControl()
		if c.CurrentNode() != lagging.Load() {
			return nil, nil, false
		}
		req, resp := r.(*kmsg.MetadataRequest), *current
		resp.Version, resp.Topics = req.Version, nil
		for _, topic := range current.Topics {
			named := slices.ContainsFunc(req.Topics, func(x kmsg.MetadataRequestTopic) bool { return wire.String(x.Topic) == *topic.Topic })
			switch {
			case !named && (req.Topics != nil || *topic.Topic == "new"):
				continue
			case *topic.Topic == "new":
				topic = kmsg.MetadataResponseTopic{Topic: topic.Topic, ErrorCode: kerr.UnknownTopicOrPartition.Code}
			case *topic.Topic == "grown":
				topic.Partitions = slices.DeleteFunc(slices.Clone(topic.Partitions), func(p kmsg.MetadataResponseTopicPartition) bool { return p.Partition == 2 })
			}
			resp.Topics = append(resp.Topics, topic)
		}
		return &resp, nil, true
	})
	for node := range int32(3) {
		lagging.Store(node)
		for range 3 { // the client picks brokers at random
			_, err := backUpTo(t, fsys, c.ListenAddrs()[node], time.Second)
			t.Logf("broker %d lags: %v", node, err)
			require.Equal(t, want, backupContents(t, fsys), "broker %d lags", node)
		}
	}

	lagging.Store(-1)
	_, err = kadm.NewClient(client).DeleteTopic(t.Context(), "old")
	require.NoError(t, err)
	out, err := backUpTo(t, fsys, c.ListenAddrs()[0], time.Minute)
	require.NoError(t, err)
	require.Equal(t, 2, out.Topics)
}

// TestClusterBackupKeepsInheritedConfigs opens a backup without the source's configuration.
func TestClusterBackupKeepsInheritedConfigs(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct {
		defaults leat.TopicConfig
		policy   *string // reported by the broker instead of the real policy
		want     map[string]string
	}{
		"compact": {defaults: leat.TopicConfig{CleanupPolicy: leat.Compact, DeleteRetention: time.Hour, MaxMessageBytes: 5 << 20}},
		"forever": {defaults: leat.TopicConfig{Retention: leat.Forever, TimestampType: leat.CreateTime, Compression: leat.Zstd}},
		// Kafka keeps all records of a topic with an empty cleanup.policy.
		"empty policy": {policy: new(""), want: leat.TopicConfig{Retention: leat.Forever}.Properties()},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, err := leat.Open(t.Context(), leat.Config{InMemory: true, TopicDefaults: row.defaults, RetentionCheckInterval: -1})
			require.NoError(t, err)
			t.Cleanup(func() { require.NoError(t, l.Close()) })
			p := kafkatest.NewProxy(t, leattest.ServeKafka(t, l))
			in, _ := leatOn(t, p.Addr())
			in(`{"key":"k","value":"v","timestamp":"2001-01-01T00:00:00Z"}`+"\n", "produce", "t", "--create", "--input", "json")
			p.Rewrite(func(_ kmsg.Request, resp kmsg.Response) {
				if described, ok := resp.(*kmsg.DescribeConfigsResponse); ok && row.policy != nil {
					for _, r := range described.Resources {
						if i := slices.IndexFunc(r.Configs, func(c kmsg.DescribeConfigsResponseResourceConfig) bool { return c.Name == "cleanup.policy" }); i >= 0 {
							r.Configs[i].Value = row.policy
						}
					}
				}
			})
			dir := filepath.Join(t.TempDir(), "copy")
			out := parse[backupResult](t, in("", "cluster", "backup", dir, "--json"))
			require.Equal(t, row.policy != nil, len(out.Warnings) > 0, out.Warnings)

			copied, err := leat.Open(t.Context(), leat.Config{Dir: dir})
			require.NoError(t, err)
			defer func() { require.NoError(t, copied.Close()) }()
			topic, err := copied.Topic(t.Context(), "t")
			require.NoError(t, err)
			if row.want == nil {
				row.want = row.defaults.Properties()
			}
			require.Equal(t, row.want, topic.Config().Properties())
			removed, err := topic.ApplyRetention(t.Context())
			require.NoError(t, err)
			require.Zero(t, removed.RecordsRemoved)
			require.NoFileExists(t, filepath.Join(dir, backup.DefaultsFile))
			require.Contains(t, strings.Join(copied.Alerts(), "\n"), "background retention is off")
		})
	}
}

// TestClusterBackupWithDocumentedACLs: the ACLs that --help names suffice, and the error names one
// that is missing.
func TestClusterBackupWithDocumentedACLs(t *testing.T) {
	t.Parallel()
	l := newLog(t)
	addr := leattest.ServeKafka(t, l, leat.WithKafkaAccess(leat.KafkaAccess{Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}))
	run := func(stdin string, args ...string) {
		mustLeat(t, stdin, append(args, "--brokers", addr, "--user", "root", "--password-file", passwordFile(t, "r00t"))...)
	}
	run("x\n", "produce", "t", "--create")
	run("b0b", "user", "set", "bob")
	require.NoError(t, l.SetGroupOffsets(t.Context(), "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {Offset: 1}}))
	dir := filepath.Join(t.TempDir(), "copy")
	args := []string{"cluster", "backup", dir, "--json", "--brokers", addr, "--user", "bob", "--password-file", passwordFile(t, "b0b")}
	help := mustLeat(t, "", "cluster", "backup", "--help")

	require.Contains(t, help, "read and describe-configs on all topics, describe on the cluster")
	run("", "acl", "allow", "bob", "read", "topic:*")
	run("", "acl", "allow", "bob", "describe", "cluster")
	require.Contains(t, failLeat(t, exitFailed, args...), "leat acl allow USER describe-configs 'topic:*'")
	run("", "acl", "allow", "bob", "describe-configs", "topic:*")
	require.Contains(t, failLeat(t, exitFailed, args...), "leat acl allow USER describe-configs cluster 'group:*'")
	require.NoDirExists(t, dir)

	require.Contains(t, help, "describe-configs on the cluster and on all groups")
	run("", "acl", "allow", "bob", "describe-configs", "cluster")
	require.Contains(t, failLeat(t, exitFailed, args...), "leat acl allow USER describe-configs 'group:*'")
	run("", "acl", "allow", "bob", "describe-configs", "group:*")
	out := parse[backupResult](t, mustLeat(t, "", args...))
	require.Empty(t, out.Warnings)
	require.Len(t, out.LeftOut, 1)
	require.Contains(t, out.LeftOut[0], "2 users")

	// Neither a server nor a console opens the backup to everyone.
	require.Contains(t, failLeat(t, exitUsage, "console", "--dir", dir, "--listen", "127.0.0.1:0"), "requires authentication")
	require.Contains(t, failLeat(t, exitUsage, "serve", "--dir", dir, "--listen", "127.0.0.1:0"), "clients must authenticate")
}
