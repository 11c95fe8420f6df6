package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	raft "github.com/leatlog/leat/internal/multiraft"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// queueBackups backs up a Log in a bubble, by the command and by Checkpoint.
type queueBackups struct {
	*testing.T
	ctx   context.Context
	l     *leat.Log
	nodes *replicationtest.Cluster // nil for a standalone Log
	fs    db.FS                    // l's disk, which also holds the backups
	addr  string
	dial  func(ctx context.Context, network, addr string) (net.Conn, error)
	dirs  int
	// queues is how many queues the command must report.
	queues int
}

// inQueueBackups runs fn on a standalone Log and on a cluster. With heavy, only the soak runs the cluster.
func inQueueBackups(t *testing.T, heavy bool, fn func(x *queueBackups)) {
	t.Parallel()
	for _, kind := range []string{"standalone", "cluster"} {
		t.Run(kind, func(t *testing.T) {
			if kind == "cluster" && heavy {
				testenv.SoakOnly(t, "runs three nodes under load")
			}
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
				defer cancel()
				x := &queueBackups{T: t, queues: 1, ctx: ctx, fs: db.NewMemFS()}
				if kind == "standalone" {
					x.l = x.open("log", false)
					t.Cleanup(func() { require.NoError(t, x.l.Close()) })
					x.addr, x.dial = leattest.ServeKafkaInMemory(t, x.l)
				} else {
					x.nodes = replicationtest.NewCluster(t, 3, leattest.WithoutLeakCheck(), replicationtest.WithNodeConfig(func(node int, cfg *leat.Config) {
						if !testenv.Soak() {
							cfg.Cluster = &replication.Config{ShardsPerFactor: 1}
						}
						if cfg.Groups.OffsetsPartitions = 1; node == 1 {
							x.fs = seam.Of(cfg).FS
						}
					}))
					x.l, x.addr, x.dial = x.nodes.Node(1), x.nodes.ClientAddrs()[0], x.nodes.Dial
				}
				fn(x)
			})
		})
	}
}

func (x *queueBackups) open(dir string, asCluster bool) *leat.Log {
	cfg := seam.With(leat.Config{Dir: dir, Groups: leat.GroupsConfig{OffsetsPartitions: 1}, Logger: slog.New(slog.DiscardHandler)}, seam.Machine{FS: x.fs})
	if asCluster {
		const seed = "node7:7001"
		seam.Of(&cfg).RaftFS, seam.Of(&cfg).Network = raft.NewFS(x.fs), faultnet.New(1).Node("node7").Process()
		cfg.Cluster = &replication.Config{NodeID: 7, RaftAddr: seed, ClientAddr: "node7:9092", Insecure: true, Seeds: map[uint64]string{7: seed}}
	}
	l, err := leat.Open(x.ctx, cfg)
	require.NoError(x, err)
	return l
}

// backUp takes a backup, which is incremental if it can be, and returns a copy of it.
func (x *queueBackups) backUp(byCommand bool) (dir string) {
	x.dirs++
	dir = fmt.Sprint("restored", x.dirs)
	switch {
	case byCommand:
		a := newApp(nil, io.Discard, io.Discard, func(string) string { return "" })
		a.client.addFlags(new(pflag.FlagSet), a.Getenv)
		a.client.brokers, a.client.timeout, a.client.dial = []string{x.addr}, time.Minute, x.dial
		out, err := a.backUp(x.ctx, x.fs, "copy", false, nil)
		require.NoError(x, err)
		require.Empty(x, append(out.Warnings, out.LeftOut...))
		require.Equal(x, x.queues, out.Queues)
	case x.nodes == nil:
		require.NoError(x, x.l.Checkpoint(x.ctx, dir))
		return dir
	default:
		require.NoError(x, x.l.Checkpoint(x.ctx, "copy"))
	}
	_, err := vfs.Clone(x.fs, x.fs, "copy", dir) // the next backup would wait for open links to its files
	require.NoError(x, err)
	return dir
}

func (x *queueBackups) createTopic(name string, cfg leat.TopicConfig) {
	_, err := x.l.CreateTopic(x.ctx, name, cfg)
	require.NoError(x, err)
}

func (x *queueBackups) worker(l *leat.Log, group, topic string) *leat.Worker {
	w, err := l.NewWorker(x.ctx, group, []string{topic})
	require.NoError(x, err)
	return w
}

// next takes a job, which must be described by want.
func (x *queueBackups) next(w *leat.Worker, want string) *leat.Job {
	x.Helper()
	jobs, err := w.Take(x.ctx, 1)
	require.NoError(x, err)
	j := jobs[0]
	require.Equal(x, want, strings.TrimSpace(fmt.Sprintf("%.8s %d %s", j.Value, j.Attempt, j.LastError)))
	return j
}

func (x *queueBackups) describe(l *leat.Log) leat.QueueInfo {
	info, err := l.DescribeQueue(x.ctx, "q")
	require.NoError(x, err)
	return info
}

// Each kind of unfinished job is restored, although the log no longer has it.
func TestBackupRestoresQueues(t *testing.T) {
	inQueueBackups(t, false, func(x *queueBackups) {
		x.createTopic("t", leat.TopicConfig{RetentionBytes: 1})
		require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *leat.QueueConfig) { c.OrderByKey, c.MaxAttempts = true, 7 }))
		produce := func(key, value string, headers ...leat.Header) {
			require.NoError(x, x.l.Update(x.ctx, func(tx *leat.Tx) error {
				return tx.Produce(leat.Record{Topic: "t", Key: []byte(key), Value: []byte(value), Headers: headers})
			}))
		}
		w := x.worker(x.l, "q", "t")
		produce("a", "redriven")
		require.NoError(x, w.Finish(x.ctx, leat.Reject(errors.New("no")), x.next(w, "redriven 1")))
		for sent := 0; sent == 0; time.Sleep(10 * time.Millisecond) {
			var err error
			sent, err = x.l.Redrive(x.ctx, "q")
			require.NoError(x, err)
		}
		require.NoError(x, w.Finish(x.ctx, nil, x.next(w, "redriven 1")))
		x.backUp(true) // the later backups replace this state

		const wait = 8 * time.Second
		due, padding := time.Now().Add(wait+time.Second), strings.Repeat(" ", testenv.Size(10, 800<<10)) // three large ones need two pages
		require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *leat.QueueConfig) { c.DeadLetterTopic = "dlq.missing" }))
		produce("b", "retried")
		require.NoError(x, w.Finish(x.ctx, leat.RetryAfter(wait, errors.New("later")), x.next(w, "retried 1")))
		produce("b", "second"+padding)
		produce("b", "third"+padding)
		produce("c", "delayed"+padding, leat.NotBefore(due))
		produce("d", "dead")
		require.NoError(x, w.Finish(x.ctx, leat.Reject(errors.New("never")), x.next(w, "dead 1")))
		require.NoError(x, w.Close())
		topic, err := x.l.Topic(x.ctx, "t")
		require.NoError(x, err)
		removed, err := topic.ApplyRetention(x.ctx)
		require.NoError(x, err)
		require.Positive(x, removed.RecordsRemoved)
		want := x.describe(x.l)
		require.Equal(x, leat.QueueCounts{Delayed: 2, Blocked: 2, Dead: 1, Oldest: want.Oldest}, want.QueueCounts)

		var restored []*leat.Log
		for _, byCommand := range []bool{true, false} {
			l := x.open(x.backUp(byCommand), byCommand == (x.nodes != nil))
			defer func() { require.NoError(x, l.Close()) }()
			require.Equal(x, want, x.describe(l), "by command: %v", byCommand)
			restored = append(restored, l)
		}
		time.Sleep(time.Until(due))
		for _, l := range restored {
			w := x.worker(l, "q", "t")
			retried, delayed := x.next(w, "retried 2 later"), x.next(w, "delayed  1")
			require.True(x, string(delayed.Value) == "delayed"+padding)
			require.NoError(x, w.Finish(x.ctx, nil, retried, delayed))
			require.NoError(x, w.Finish(x.ctx, nil, x.next(w, "second   1")))
			require.NoError(x, w.Finish(x.ctx, nil, x.next(w, "third    1")))

			require.NoError(x, l.AlterQueue(x.ctx, "q", func(c *leat.QueueConfig) { c.DeadLetterTopic = "dlq.q" }))
			for x.describe(l).Dead > 0 {
				time.Sleep(100 * time.Millisecond)
			}
			sent, err := l.Redrive(x.ctx, "q")
			require.NoError(x, err)
			require.Equal(x, 1, sent, "the first dead letter was redriven before the backup")
			x.next(w, "dead 1")
			require.NoError(x, w.Close())
			require.NoError(x, l.DeleteQueue(x.ctx, "q"))
		}
	})
}

// Each job increments its chain's row and produces its successor, in the transaction that acknowledges it.
// A restored queue has exactly one job for each chain, and it is the one that the row expects.
func TestBackupDuringTransactionalAcks(t *testing.T) {
	inQueueBackups(t, true, func(x *queueBackups) {
		const chains = 4
		x.createTopic("t", leat.TopicConfig{Partitions: 3})
		x.createTopic("rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
		require.NoError(x, x.l.AlterQueue(x.ctx, "q", func(c *leat.QueueConfig) { c.LockDuration = 2 * time.Second }))
		rows, err := x.l.Table(x.ctx, "rows")
		require.NoError(x, err)
		step := func(tx *leat.Tx, key []byte, n int) error {
			value := []byte(strconv.Itoa(n))
			return errors.Join(tx.Put(rows, key, value), tx.Produce(leat.Record{Topic: "t", Key: key, Value: value}))
		}
		for chain := range byte(chains) {
			require.NoError(x, x.l.Update(x.ctx, func(tx *leat.Tx) error { return step(tx, []byte{chain}, 0) }))
		}
		if x.nodes != nil {
			x.nodes.SlowAll(replicationtest.Link{Latency: 5 * time.Millisecond})
		}
		var acked [chains]atomic.Int64
		ctx, stop := context.WithCancel(x.ctx)
		var work sync.WaitGroup
		defer work.Wait()
		defer stop()
		work.Go(func() {
			assert.ErrorIs(x, x.l.Work(ctx, "q", []string{"t"}, func(ctx context.Context, j *leat.Job) error {
				time.Sleep(20 * time.Millisecond)
				n, _ := strconv.Atoi(string(j.Value))
				err := x.l.Update(ctx, func(tx *leat.Tx) error { return errors.Join(tx.Ack(j), step(tx, j.Key, n+1)) })
				if err == nil {
					acked[j.Key[0]].Store(int64(n + 1))
				} else {
					x.Logf("job %d:%s, attempt %d: %v", j.Key[0], j.Value, j.Attempt, err)
				}
				return err
			}), context.Canceled)
		})
		least := make(map[string][chains]int64)
		for i := range testenv.Size(2, 12) {
			if i == 6 && x.nodes != nil {
				x.nodes.Kill(3)
			}
			for before, began := acked[0].Load(), time.Now(); acked[0].Load() == before; {
				if time.Since(began) > time.Minute {
					x.Fatalf("chain 0 is stuck at %d before backup %d: %+v", before, i, x.describe(x.l).QueueCounts)
				}
				time.Sleep(10 * time.Millisecond)
			}
			var before [chains]int64
			for chain := range acked {
				before[chain] = acked[chain].Load()
			}
			least[x.backUp(i%2 == 1)] = before
		}
		stop()
		work.Wait()

		for dir, before := range least {
			l := x.open(dir, false)
			rows, err := l.Table(x.ctx, "rows")
			require.NoError(x, err)
			w := x.worker(l, "q", "t")
			var got, want []string
			ctx, cancel := context.WithTimeout(x.ctx, 3*time.Second)
			for ctx.Err() == nil {
				jobs, _ := w.Take(ctx, chains)
				for _, j := range jobs {
					got = append(got, fmt.Sprintf("%d:%s", j.Key[0], j.Value))
				}
				require.NoError(x, w.Finish(x.ctx, nil, jobs...))
			}
			cancel()
			for chain := range byte(chains) {
				row, _, err := rows.Get(x.ctx, []byte{chain})
				require.NoError(x, err)
				n, _ := strconv.ParseInt(string(row.Value), 10, 64)
				require.GreaterOrEqual(x, n, before[chain], dir)
				want = append(want, fmt.Sprintf("%d:%s", chain, row.Value))
			}
			require.NoError(x, l.Close())
			require.ElementsMatch(x, want, got, dir)
		}
	})
}

func newLogWithQueue(t *testing.T) *leat.Log {
	l := newLog(t)
	_, err := l.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	require.NoError(t, err)
	w, err := l.NewWorker(t.Context(), "q", []string{"t"})
	require.NoError(t, err)
	require.NoError(t, w.Close())
	return l
}

func TestClusterBackupOfQueuesRequiresACLs(t *testing.T) {
	t.Parallel()
	addr := leattest.ServeKafka(t, newLogWithQueue(t), leat.WithKafkaAccess(leat.KafkaAccess{Anonymous: true, Admin: leat.KafkaUser{Name: "root", Password: "r00t"}}))
	allow := func(operation, resource string) {
		mustLeat(t, "", "acl", "allow", "ANONYMOUS", operation, resource, "--brokers", addr, "--user", "root", "--password-file", passwordFile(t, "r00t"))
	}
	args := []string{"cluster", "backup", filepath.Join(t.TempDir(), "copy"), "--brokers", addr}
	allow("describe", "cluster")
	allow("describe", "topic:*")
	allow("describe-configs", "topic:*")
	require.Regexp(t, "queue state.*TOPIC_AUTHORIZATION_FAILED", failLeat(t, exitFailed, args...))
	allow("read", "topic:*")
	require.Contains(t, failLeat(t, exitFailed, args...), "leat acl allow USER read 'group:*'")
	allow("read", "group:q")
	allow("describe-configs", "cluster")
	require.Contains(t, failLeat(t, exitFailed, args...), "leat acl allow USER describe-configs 'group:*'")
	allow("describe-configs", "group:q")
	require.Contains(t, mustLeat(t, "", args...), "queues: 1\n")
}

// Kafka skips the tagged field that asks for queue state.
func TestClusterBackupReportsHiddenQueues(t *testing.T) {
	t.Parallel()
	p, fsys := kafkatest.NewProxy(t, leattest.ServeKafka(t, newLogWithQueue(t))), db.NewMemFS()
	p.Rewrite(func(_ kmsg.Request, resp kmsg.Response) {
		if resp, ok := resp.(*kmsg.DescribeShareGroupOffsetsResponse); ok {
			resp.UnknownTags = kmsg.Tags{}
		}
	})
	out, err := backUpTo(t, fsys, p.Addr(), time.Minute)
	require.NoError(t, err)
	require.Len(t, out.LeftOut, 1)
	require.Regexp(t, "^state of share groups: .* in q$", out.LeftOut[0])
	dir := filepath.Join(t.TempDir(), "copy")
	r := leatIn(t, t.Context(), "", "cluster", "backup", dir, "--brokers", p.Addr())
	require.Equal(t, exitFailed, r.status)
	require.Contains(t, r.stderr, "incomplete in its state of share groups")
	require.DirExists(t, dir)

	var logged strings.Builder
	l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "copy", Logger: slog.New(slog.NewTextHandler(&logged, nil))}, seam.Machine{FS: fsys}))
	require.NoError(t, err)
	require.NoError(t, errors.Join(l.DeleteQueue(t.Context(), "q"), l.Close()))
	require.Contains(t, logged.String(), "the backup lacks the queue's state")
}

// A restored queue follows a recreated topic before any worker has started.
func TestBackupRestoresTopicsOfQueues(t *testing.T) {
	inQueueBackups(t, true, func(x *queueBackups) {
		x.createTopic("t", leat.TopicConfig{})
		w := x.worker(x.l, "q", "t")
		time.Sleep(time.Second)
		require.NoError(x, w.Close())
		l := x.open(x.backUp(true), false)
		defer func() { require.NoError(x, l.Close()) }()
		require.NoError(x, l.DeleteTopic(x.ctx, "t"))
		topic, err := l.CreateTopic(x.ctx, "t", leat.TopicConfig{RetentionBytes: 1})
		require.NoError(x, err)
		time.Sleep(10 * time.Second)
		for range 3 {
			require.NoError(x, l.Update(x.ctx, func(tx *leat.Tx) error { return tx.Produce(leat.Record{Topic: "t", Value: []byte("job")}) }))
		}
		removed, err := topic.ApplyRetention(x.ctx)
		require.NoError(x, err)
		require.Zero(x, removed.RecordsRemoved)
	})
}
