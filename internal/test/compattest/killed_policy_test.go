package compattest

import (
	"crypto/sha512"
	"fmt"
	"os"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
)

// The directories of dbcaf15 are opened without retention settings. Only their stored policy keeps the records of "old",
// which are from 2001, and only their stored correction of the clock keeps those of "corrected".
func TestKilledLogsWithStoredPolicy(t *testing.T) {
	testenv.Sequential(t)
	run := func(name, test, commits string, open func(k *killed) []*leat.Log) {
		t.Run(name+"/"+test, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				k := unpackKilled(t, "dbcaf15", name)
				k.info = dirInfo{Written: k.time("_written").Add(time.Minute), guarded: true, remote: &leat.RemoteConfig{Bucket: leat.DirBucket(k.path("bucket"))}}
				logs := open(k)
				for _, name := range []string{"old", "corrected"} {
					topic, err := logs[0].Topic(t.Context(), name)
					require.NoError(t, err)
					_, err = topic.ApplyRetention(t.Context())
					require.NoError(t, err)
				}
				for _, l := range logs {
					k.checkRecords(l)
					k.checkCounters(l, commits)
					k.checkPolicyKeepsData(l)
				}
				require.NoError(t, logs[0].AlterQueue(t.Context(), "mailer", func(c *leat.QueueConfig) { c.Paused = false }))
				require.Equal(t, map[string]int{"hurried": 3, "ready": 3}, runJobs(t, logs[0]))
			})
		})
	}
	run("standalone", "directory", "_disk", func(k *killed) []*leat.Log {
		k.info.remote.Name = "fixture"
		return openAll(k, k.path("data"), k.info)
	})
	run("standalone", "bucket", "_bucket", func(k *killed) []*leat.Log {
		k.info.remote.Name = "fixture"
		return openAll(k, k.TempDir(), k.info)
	})
	run("cluster", "nodes", "_disk", func(k *killed) []*leat.Log {
		k.info.Nodes, k.info.remote.TakeOver = make(map[uint64]string), true
		for id := uint64(1); id <= 3; id++ {
			k.info.Nodes[id] = fmt.Sprint(host, ":", 24490+id)
			require.NoError(k, os.Rename(k.path(fmt.Sprint("n", id)), k.path(fmt.Sprint(id))))
		}
		return openAll(k, k.root, k.info)
	})
	run("cluster", "backup", "_bucket", func(k *killed) []*leat.Log {
		k.info.remote = &leat.RemoteConfig{Bucket: leat.DirBucket(k.path("backup")), ReadOnly: true}
		return openAll(k, k.TempDir(), k.info)
	})
}

func (k *killed) checkPolicyKeepsData(l *leat.Log) {
	ctx := k.Context()
	require.Equal(k, k.want["_corrected"], recordsDigest(k.T, l, "corrected"))
	offsets, err := l.GroupOffsets(ctx, "readers")
	require.NoError(k, err)
	require.Equal(k, k.want["offset of readers"], strconv.Itoa(int(offsets[leat.TopicPartition{Topic: "dialed"}].Offset)))

	customers, err := l.Table(ctx, "customers")
	require.NoError(k, err)
	var keys []string
	for r, err := range customers.Scan(ctx, leat.KeyRange{}) {
		require.NoError(k, err)
		sum := sha512.Sum512(r.Key)
		require.Equal(k, sum[:], r.Value)
		keys = append(keys, string(r.Key))
	}
	require.ElementsMatch(k, []string{"kept", "stays"}, keys)
}
