package compattest

import (
	"cmp"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/testenv"
)

// chosen is a fresh copy of an archive in testdata/cfe0057/killed, with its manifest. An empty retention was not chosen.
// The digests are those of recordsDigest and checkState, as that release computed them.
type chosen struct {
	*killed
	Written                        time.Time
	Keys                           [][]byte // newest first
	TopicRetention                 map[string]string
	LogRetention, OffsetsRetention string
	Commits, BackedUp              int
	State, Accepted                map[string]string
}

// runChosen opens the archive's data without any retention setting, after the given downtime.
func runChosen(t *testing.T, name, from string, downtime time.Duration, fn func(c *chosen, logs []*leat.Log)) {
	t.Run(name+"/"+from, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			file := filepath.Join("testdata", "cfe0057", "killed", name)
			c := &chosen{killed: &killed{T: t, root: filepath.Join(unpack(t, file+".tar.zst"), name)}}
			data, err := os.ReadFile(file + ".json")
			require.NoError(t, err)
			require.NoError(t, json.Unmarshal(data, c))
			c.want, c.info = c.State, dirInfo{Written: c.Written.Add(downtime), keys: map[uint64][][]byte{0: c.Keys}}
			dir := c.path("data")
			switch from {
			case "bucket":
				bucket := leat.DirBucket(c.path("bucket"))
				if c.Keys != nil {
					bucket, err = leat.EncryptedBucket(bucket, c.Keys...)
					require.NoError(t, err)
				}
				dir, c.Commits, c.info.remote = t.TempDir(), c.BackedUp, &leat.RemoteConfig{Bucket: bucket, Name: "fixture"}
			case "nodes":
				dir, c.info.Nodes, c.info.keys = c.root, make(map[uint64]string), map[uint64][][]byte{2: c.Keys}
				for id := uint64(1); id <= 3; id++ {
					c.info.Nodes[id] = fmt.Sprint(host, ":", 24590+id)
					require.NoError(t, os.Rename(c.path(fmt.Sprint("n", id)), c.path(fmt.Sprint(id))))
				}
			}
			fn(c, openAll(t, dir, c.info))
		})
	})
}

var chosenSources = [][2]string{{"retention-unset", "directory"}, {"retention-unset", "bucket"}, {"retention-week", "directory"},
	{"retention-week", "bucket"}, {"encrypted", "directory"}, {"encrypted", "bucket"}, {"cluster", "nodes"}, {"loss-accepted", "directory"}}

func TestLogsWithChoicesOpenWhole(t *testing.T) {
	testenv.Sequential(t)
	for _, source := range chosenSources {
		runChosen(t, source[0], source[1], time.Minute, func(c *chosen, logs []*leat.Log) {
			for _, l := range logs {
				c.checkState(l)
			}
		})
	}
	runChosen(t, "loss-pending", "directory", time.Minute, func(c *chosen, logs []*leat.Log) {
		_, err := logs[0].DescribeQueue(c.Context(), "mailer")
		require.ErrorIs(c, err, leat.ErrCorrupt)
		closeAll(c, logs)
		report, err := leat.Salvage(c.Context(), leat.Config{Dir: c.path("data")}, leat.SalvageConfig{Execute: true})
		require.NoError(c, err)
		require.Len(c, report.Records, 2)
		require.Len(c, report.Queues, 1)
		c.want = c.Accepted
		c.checkState(c.open(c.path("data")))
	})
}

// A month later, only what had a chosen retention is gone.
func TestChosenRetentionStaysInForce(t *testing.T) {
	testenv.Sequential(t)
	for _, source := range chosenSources {
		runChosen(t, source[0], source[1], 30*24*time.Hour, func(c *chosen, logs []*leat.Log) {
			l := logs[0]
			for _, name := range []string{"small", "large", "week", "altered", "forever", "dlq.mailer"} {
				topic, err := l.Topic(c.Context(), name)
				require.NoError(c, err)
				_, err = topic.ApplyRetention(c.Context())
				require.NoError(c, err)
				if retention := cmp.Or(c.TopicRetention[name], c.LogRetention, "forever"); retention != "forever" {
					require.Equal(c, retention, topic.Config().Retention.String(), name)
					require.Empty(c, c.records(l, name), name)
				} else {
					require.Equal(c, leat.Forever, topic.Config().Retention, name)
					require.Equal(c, c.want["records of "+name], recordsDigest(c.T, l, name), name)
				}
			}
			if len(logs) > 1 { // the minutes below are slow in a cluster
				return
			}
			_, err := l.GroupOffsets(c.Context(), "readers") // loads the group
			require.NoError(c, err)
			time.Sleep(11 * time.Minute)
			offsets, err := l.GroupOffsets(c.Context(), "readers")
			require.NoError(c, err)
			require.Equal(c, c.OffsetsRetention == "", len(offsets) == 3, offsets)
		})
	}
}

// checkState compares a Log with the manifest.
func (c *chosen) checkState(l *leat.Log) {
	ctx := c.Context()
	c.checkRecords(l)

	counter, err := leat.OpenTable(ctx, l, "counter", leat.StringCodec(), leat.IntCodec[int64](), leat.TopicConfig{})
	require.NoError(c, err)
	n, _, err := counter.Get(ctx, "n")
	require.NoError(c, err)
	ledger := c.values(l, "ledger")
	require.Len(c, ledger, int(n))
	require.GreaterOrEqual(c, len(ledger), c.Commits)

	for _, name := range []string{"sessions", "visits"} {
		table, err := l.Table(ctx, name)
		require.NoError(c, err)
		var rows []string
		for r, err := range table.Scan(ctx, leat.KeyRange{}) {
			require.NoError(c, err)
			rows = append(rows, fmt.Sprintf("%q %q", r.Key, r.Value))
		}
		topic, err := l.Topic(ctx, name)
		require.NoError(c, err)
		require.Equal(c, c.want["rows of "+name], fmt.Sprintf("%s, RowTTL %v", digest(rows), topic.Config().RowTTL))
	}
	c.checkVisits(l)

	offsets, err := l.GroupOffsets(ctx, "readers")
	require.NoError(c, err)
	committed := make(map[string]string)
	for tp, o := range offsets {
		committed[fmt.Sprintf("%s:%d", tp.Topic, tp.Partition)] = fmt.Sprintf("%d %q", o.Offset, o.Metadata)
	}
	require.Equal(c, c.want["offsets"], fmt.Sprint(committed))

	jobs, _, err := l.Jobs(ctx, "mailer", leat.JobQuery{})
	require.NoError(c, err)
	var lines []string
	for _, j := range jobs {
		var due int64
		if j.NextRun.After(c.info.Written) {
			due = j.NextRun.UnixMilli()
		}
		lines = append(lines, fmt.Sprintf("%s:%d:%d %v %s %q %d %q %d", j.Topic, j.Partition, j.Offset, j.State, j.Key, j.Value, j.Attempts, j.LastError, due))
	}
	slices.Sort(lines)
	require.Equal(c, c.want["jobs"], strings.Join(lines, "; "))
	q, err := l.DescribeQueue(ctx, "mailer")
	require.NoError(c, err)
	require.Equal(c, c.want["queue"], fmt.Sprintf("%d %v %s <nil>", q.Config.MaxAttempts, q.Config.Backoff, q.Config.DeadLetterTopic))

	schedules, err := l.Schedules(ctx)
	require.NoError(c, err)
	require.Len(c, schedules, 1)
	s := schedules[0]
	require.Equal(c, c.want["schedule "+s.Name], fmt.Sprintf("%v %t %s %q %d %v", s.Every, s.CatchUp, s.Topic, s.Value, s.Next.Unix(), s.Err))
}

// checkVisits requires that the table keeps its key shape, and reads its rows through an index.
func (c *chosen) checkVisits(l *leat.Log) {
	type visit struct {
		User string
		At   time.Time
		N    int32
	}
	ctx := c.Context()
	_, err := leat.OpenTable(ctx, l, "visits", leat.IntCodec[int64](), leat.StringCodec(), leat.TopicConfig{})
	require.ErrorAs(c, err, new(*leat.ConfigError))
	visits, err := leat.OpenTable(ctx, l, "visits", leat.TupleCodec[visit](), leat.StringCodec(), leat.TopicConfig{})
	require.NoError(c, err)
	byPage := leat.NewIndex(visits, "page", leat.StringCodec(), func(_ visit, page string) []string { return []string{page} })
	rows, err := byPage.All().Page(ctx, 10)
	require.NoError(c, err)
	var lines []string
	for _, r := range rows {
		lines = append(lines, fmt.Sprintf("%s %s %d %d", r.Value, r.Key.User, r.Key.At.Unix(), r.Key.N))
	}
	require.Equal(c, c.want["index"], strings.Join(lines, "; "))
}
