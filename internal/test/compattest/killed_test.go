package compattest

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/mirror"
)

// missedNights is the downtime of the killed programs. It exceeds every default retention.
const missedNights = 45

// killed is a fresh copy of an archive in testdata/RELEASE/killed.
type killed struct {
	*testing.T
	root string
	info dirInfo
	// want is the summary that the program computed before it was killed.
	want map[string]string
}

func unpackKilled(t *testing.T, release, name string) *killed {
	file := filepath.Join("testdata", release, "killed", name)
	k := &killed{T: t, root: filepath.Join(unpack(t, file+".tar.zst"), name)}
	data, err := os.ReadFile(file + ".json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(data, &k.want))
	return k
}

func runKilled(t *testing.T, name, test string, fn func(k *killed)) {
	t.Run(name+"/"+test, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			k := unpackKilled(t, "08a06da", name)
			b := leat.DirBucket(k.path("bucket"))
			if name == "encrypted" {
				var err error
				b, err = leat.EncryptedBucket(b, []byte("test key, not a secret: 32 bytes"))
				require.NoError(t, err)
			}
			k.info = dirInfo{Written: k.time("_first night").Add((missedNights*24 - 12) * time.Hour),
				remote: &leat.RemoteConfig{Bucket: b, Name: "fixture"}, defaults: leat.TopicConfig{Retention: leat.Forever}}
			fn(k)
		})
	})
}

func TestKilledLogs(t *testing.T) {
	testenv.Sequential(t)
	// The Log continues the backup, so the last restore needs objects of both releases.
	resume := func(k *killed, dir, commits string) {
		l := k.open(dir)
		k.checkStored(l, commits)
		k.checkWorkResumes(l)
		require.NoError(k, l.DeleteSchedule(k.Context(), "second"))
		want := contentsOf(k, l)
		require.NoError(k, l.Close())
		k.info.remote.ReadOnly = true
		compare(k, want, contentsOf(k, k.open(k.TempDir())))
	}
	for _, name := range []string{"plain", "encrypted"} {
		runKilled(t, name, "directory", func(k *killed) { resume(k, k.path("data"), "_disk") })
		runKilled(t, name, "bucket", func(k *killed) { resume(k, k.TempDir(), "_bucket") })
		runKilled(t, name, "earlier time", func(k *killed) {
			dir := k.TempDir()
			require.NoError(k, leat.Restore(k.Context(), k.info.remote.Bucket, dir, k.time("_earlier")))
			k.info.remote.ReadOnly = true
			l := k.open(dir)
			require.Equal(k, k.want["_earlier state"], recordsDigest(k.T, l, "archive")+" "+recordsDigest(k.T, l, "ledger"))
		})
	}
}

func TestKilledCluster(t *testing.T) {
	testenv.Sequential(t)
	runKilled(t, "cluster", "nodes", func(k *killed) {
		k.info.Nodes, k.info.remote.Name = make(map[uint64]string), ""
		for id := uint64(1); id <= 3; id++ {
			k.info.Nodes[id] = fmt.Sprint(host, ":", 24390+id)
			require.NoError(k, os.Rename(k.path(fmt.Sprint("n", id)), k.path(fmt.Sprint(id))))
		}
		logs := openAll(k, k.root, k.info)
		for _, l := range logs {
			k.checkStored(l, "_disk")
		}
		k.checkWorkResumes(logs[0])
	})
	runKilled(t, "cluster", "backup", func(k *killed) {
		k.info.remote = &leat.RemoteConfig{Bucket: leat.DirBucket(k.path("backup")), ReadOnly: true}
		l := k.open(k.TempDir())
		k.checkStored(l, "_bucket")
		k.checkWorkResumes(l)
	})
}

func (k *killed) path(name string) string { return filepath.Join(k.root, name) }

func (k *killed) open(dir string) *leat.Log { return openAll(k, dir, k.info)[0] }

func (k *killed) time(key string) time.Time {
	at, err := time.Parse(time.RFC3339, k.want[key])
	require.NoError(k, err)
	return at
}

func (k *killed) records(l *leat.Log, topic string) (all []leat.Record) {
	c, err := l.NewConsumer(leat.Assign(topic))
	require.NoError(k, err)
	defer func() { require.NoError(k, c.Close()) }()
	for r, err := range c.RecordsToEnd(k.Context()) {
		require.NoError(k, err)
		all = append(all, r)
	}
	return all
}

func (k *killed) values(l *leat.Log, topic string) (all []string) {
	for _, r := range k.records(l, topic) {
		all = append(all, string(r.Value))
	}
	return all
}

func (k *killed) checkRecords(l *leat.Log) {
	for key, want := range k.want {
		if name, ok := strings.CutPrefix(key, "records of "); ok {
			require.Equal(k, want, recordsDigest(k.T, l, name), name)
		}
	}
}

// checkCounters requires that each update has both raised a row and appended its value. The summary's entry commits
// has numbers whose sum is the least number of updates.
func (k *killed) checkCounters(l *leat.Log, commits string) {
	ctx := k.Context()
	counters, err := l.Table(ctx, "counters")
	require.NoError(k, err)
	var raised []string
	for r, err := range counters.Scan(ctx, leat.KeyRange{}) {
		require.NoError(k, err)
		n, err := strconv.Atoi(string(r.Value))
		require.NoError(k, err)
		for i := range n {
			raised = append(raised, strconv.Itoa(i+1))
		}
	}
	require.ElementsMatch(k, raised, k.values(l, "ledger"))
	least := 0
	for field := range strings.FieldsSeq(k.want[commits]) {
		n, err := strconv.Atoi(field)
		require.NoError(k, err)
		least += n
	}
	require.Positive(k, least)
	require.GreaterOrEqual(k, len(raised), least)
}

// checkStored compares a Log of 08a06da with its summary.
func (k *killed) checkStored(l *leat.Log, commits string) {
	ctx := k.Context()
	k.checkRecords(l)
	k.checkCounters(l, commits)

	q, err := l.DescribeQueue(ctx, "mailer")
	require.NoError(k, err)
	require.Equal(k, k.want["queue"], fmt.Sprintf("attempts %d paused %t dead letters %d", q.Config.MaxAttempts, q.Config.Paused, q.DeadLetters))
	jobs, _, err := l.Jobs(ctx, "mailer", leat.JobQuery{})
	require.NoError(k, err)
	var lines []string
	for _, j := range jobs {
		line := string(j.Value)
		if j.State == leat.JobDead {
			line += ": " + j.LastError
		} else if j.NextRun.After(k.info.Written) {
			line += fmt.Sprint(" at ", j.NextRun.Unix())
		}
		lines = append(lines, line+";")
	}
	slices.Sort(lines)
	require.Equal(k, k.want["jobs"], fmt.Sprint(lines))

	schedules, err := l.Schedules(ctx)
	require.NoError(k, err)
	lines = nil
	for _, s := range schedules {
		lines = append(lines, fmt.Sprintf("%s %v %s %s %t %s %s %s %s", s.Name, s.Every, s.Cron, s.TimeZone, s.CatchUp, s.Topic, s.Key, s.Value, s.Headers))
	}
	require.Equal(k, k.want["schedules"], fmt.Sprint(lines))
}

// checkWorkResumes requires that the queue, the schedules, the group and the mirrors continue where they were.
func (k *killed) checkWorkResumes(l *leat.Log) {
	ctx := k.Context()
	require.NoError(k, l.AlterQueue(ctx, "mailer", func(c *leat.QueueConfig) { c.Paused = false }))
	_, err := l.Redrive(ctx, "mailer")
	require.NoError(k, err)
	require.Equal(k, map[string]int{"hurried": 2, "redriven": 2, "ready": 4, "dead": 2}, runJobs(k.T, l))

	nights, seconds := k.records(l, "nights"), k.records(l, "seconds")
	require.Len(k, nights, missedNights)
	for i, r := range nights {
		require.Equal(k, k.time("_first night").AddDate(0, 0, i), r.Tick().UTC())
	}
	for i, r := range seconds[1:] {
		require.Greater(k, r.Tick(), seconds[i].Tick())
	}
	require.Greater(k, seconds[len(seconds)-1].Tick(), k.info.Written)
	require.NoError(k, l.SetSchedule(ctx, leat.Schedule{Name: "second", Cron: "@yearly", Topic: "seconds"}))

	offsets, err := l.GroupOffsets(ctx, "biller")
	require.NoError(k, err)
	unbilled := slices.DeleteFunc(k.records(l, "sales"), func(r leat.Record) bool {
		return r.Offset < offsets[leat.TopicPartition{Topic: r.Topic, Partition: r.Partition}].Offset
	})
	require.Len(k, unbilled, 10)

	hub := openAll(k, k.path("hub"), dirInfo{Written: k.info.Written, defaults: k.info.defaults})[0]
	for _, name := range []string{"once", "least"} {
		require.Len(k, k.values(hub, name), 30)
		m, err := mirror.New(mirror.Local(l), mirror.Local(hub), mirror.Config{Name: name, Topics: map[string]string{"sales": name},
			ExactlyOnce: name == "once", Logger: slog.New(slog.DiscardHandler)})
		require.NoError(k, err)
		ctx, stop := context.WithTimeout(ctx, 2*time.Minute)
		var running errgroup.Group
		running.Go(func() error { return m.Run(ctx) })
		err = m.Flush(ctx)
		stop()
		require.NoError(k, running.Wait())
		require.NoError(k, err)
		require.ElementsMatch(k, k.values(l, "sales"), k.values(hub, name), name)
	}
}
