package lifecycle

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient/inprocess"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// owned is a standalone Log or a cluster node, with all batches in the value log, whose owner can stop and salvage it.
type owned struct {
	*testing.T
	cluster *simcluster.Cluster // nil if standalone
	node    int
	disk    *faultdisk.Disk
	cfg     leat.Config
	l       *leat.Log
}

func ownedStandalone(t *testing.T, remote *leat.RemoteConfig) *owned {
	x := &owned{T: t, disk: faultdisk.New(1), cfg: leat.Config{Dir: simcluster.Dir, Remote: remote}}
	seam.Of(&x.cfg).FS, seam.Of(&x.cfg).ApartBytes = x.disk.FS(), 1
	x.start()
	t.Cleanup(func() { require.NoError(t, x.l.Close()) })
	return x
}

func ownedNode(t *testing.T, nodes int) *owned {
	c := simcluster.New(t, nodes, simcluster.Options{NodeConfigs: []func(int, *leat.Config){func(_ int, cfg *leat.Config) { seam.Of(cfg).ApartBytes = 1 }}})
	c.Start([]int{1, 2, 3}[:nodes]...)
	return &owned{T: t, cluster: c, node: 1, disk: c.Disk(1), l: c.Node(1)}
}

func onOnlyCopy(t *testing.T, test func(x *owned)) {
	t.Run("standalone", func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(ownedStandalone(t, nil)) }) })
	t.Run("only replica", func(t *testing.T) { synctest.Test(t, func(t *testing.T) { test(ownedNode(t, 1)) }) })
}

func (x *owned) start() {
	x.Helper()
	l, err := leat.Open(x.Context(), x.cfg)
	require.NoError(x, err)
	if x.l = l; x.cluster != nil {
		x.cluster.Adopt(x.node, l)
	}
}

func (x *owned) stop() {
	if x.cluster == nil {
		require.NoError(x, x.l.Close())
		return
	}
	x.cluster.Stop(x.node)
	x.cfg = x.cluster.PowerOn(x.node)
}

// rot flips a bit of a text in the files that have it, apart from those with the spared extensions.
func (x *owned) rot(text string, spared ...string) (relative []string) {
	x.Helper()
	files, err := x.disk.Rot(simcluster.Dir, []byte(text), append(spared, ".log")...)
	require.NoError(x, err)
	require.NotEmpty(x, files)
	for _, file := range files {
		relative = append(relative, prepared(filepath.Rel(simcluster.Dir, file)))
	}
	return relative
}

func (x *owned) fingerprint() map[string][32]byte {
	sums := make(map[string][32]byte)
	for _, name := range prepared(x.disk.Files(simcluster.Dir, "")) {
		if filepath.Base(name) != "LOCK" {
			f := prepared(x.disk.FS().Open(name))
			sums[name] = sha256.Sum256(prepared(io.ReadAll(f)))
			require.NoError(x, f.Close())
		}
	}
	return sums
}

// accept checks that a dry run changes nothing and reports what the execution does, and that no loss is left. It starts the Log.
func (x *owned) accept() leat.SalvageReport {
	x.Helper()
	before := x.fingerprint()
	dry, err := leat.Salvage(x.Context(), x.cfg, leat.SalvageConfig{})
	require.NoError(x, err)
	require.Equal(x, before, x.fingerprint())
	done, err := leat.Salvage(x.Context(), x.cfg, leat.SalvageConfig{Execute: true})
	require.NoError(x, err)
	require.Equal(x, dry, done)
	left, err := leat.Salvage(x.Context(), x.cfg, leat.SalvageConfig{Full: true})
	require.NoError(x, err)
	require.Zero(x, left)
	for _, r := range done.Replicas {
		require.True(x, r.Only)
	}
	require.Equal(x, x.cluster != nil, len(done.Replicas) > 0)
	x.start()
	return done
}

// drain moves all replicas of a cluster's only node to a new one.
func (x *owned) drain() {
	if x.cluster != nil {
		next := x.cluster.AddNode()
		x.cluster.RemoveNode(x.node)
		x.node, x.disk, x.l = next, x.cluster.Disk(next), x.cluster.Node(next)
	}
}

func (x *owned) values(topic string) []string { return fixture.CommittedValues(x, x.l, topic) }

func TestSalvageAcceptsHole(t *testing.T) {
	onOnlyCopy(t, func(x *owned) {
		topic := fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		fixture.Produce(x, x.l, "t", 0, "a")
		fixture.Produce(x, x.l, "t", 0, "first needle", "beside it")
		fixture.Produce(x, x.l, "t", 0, "b")
		x.stop()
		files := x.rot("first needle")
		x.start()
		c := fixture.NewConsumer(x, x.l, leat.Assign("t"), leat.StartAt(leat.AtOffset(1)))
		require.ErrorIs(x, errOf(c.Poll(fixture.Context(x), 1)), leat.ErrCorrupt)
		x.stop()

		report := x.accept()
		require.Equal(x, files, report.Files)
		require.Equal(x, []leat.LostRecords{{Topic: "t", Offset: 1, Next: 3, Count: 2}}, report.Records)
		require.Empty(x, report.Groups)
		require.Empty(x, report.Queues)
		fixture.Produce(x, x.l, "t", 0, "c")
		require.Equal(x, []string{"a", "b", "c"}, x.values("t"))
		require.Empty(x, x.l.Alerts())

		// The replica on the new node has joined its shard, and so starts differently.
		x.drain()
		fixture.Produce(x, x.l, "t", 0, "second needle")
		x.stop()
		x.rot("second needle")
		require.Equal(x, []leat.LostRecords{{Topic: "t", Offset: 5, Next: 6, Count: 1}}, x.accept().Records)
		fixture.Produce(x, x.l, "t", 0, "d")
		require.Equal(x, []string{"a", "b", "c", "d"}, x.values("t"))

		topic = fixture.Topic(x, x.l, topic.Name())
		require.NoError(x, fixture.Partition(x, x.l, "t", 0).DeleteRecords(x.Context(), 2))
		require.NoError(x, errOf(x.l.Erase(x.Context(), nil)))
		require.Equal(x, [2]leat.Offset{2, 7}, fixture.Bounds(x, topic, 0))
	})
}

func TestSalvageCompletesDrainThatHoleHasStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := ownedNode(t, 1)
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		fixture.ProduceEach(x, x.l, "t", 0, "a", "the needle", "b")
		x.stop()
		x.rot("the needle")
		x.start()
		next := x.cluster.AddNode()
		ctx, cancel := context.WithTimeout(x.Context(), 10*time.Second)
		defer cancel()
		require.Error(x, x.l.DrainNode(ctx, 1))
		x.stop()
		require.Equal(x, []leat.LostRecords{{Topic: "t", Offset: 1, Next: 2, Count: 1}}, x.accept().Records)
		x.cluster.RemoveNode(1)
		require.Equal(x, []string{"a", "b"}, fixture.CommittedValues(x, x.cluster.Node(next), "t"))
	})
}

func TestSalvageNamesGroupsWhoseOffsetsGoBack(t *testing.T) {
	onOnlyCopy(t, func(x *owned) {
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		fixture.Produce(x, x.l, "t", 0, "a", "b", "c")
		tp := leat.TopicPartition{Topic: "t"}
		commit := func(group string, offset leat.Offset, metadata string) {
			require.NoError(x, x.l.SetGroupOffsets(x.Context(), group, map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: offset, Metadata: metadata}}))
		}
		commit("billing", 1, "")
		commit("billing", 2, "the needle")
		commit("elsewhere", 2, "")
		x.stop()
		x.rot("the needle")
		report := x.accept()
		require.Equal(x, []string{"billing"}, report.Groups)
		require.Len(x, report.Records, 1)
		require.Equal(x, "__consumer_offsets", report.Records[0].Topic)
		require.EqualValues(x, 1, prepared(x.l.GroupOffsets(x.Context(), "billing"))[tp].Offset)
		commit("billing", 3, "")
	})
}

func TestSalvageNamesGroupsThatLostAllRecords(t *testing.T) {
	for name, create := range map[string]func(x *owned, group string){
		"consumer group": func(x *owned, group string) {
			require.NoError(x, x.l.SetGroupOffsets(x.Context(), group, map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "t"}: {}}))
		},
		"queue": func(x *owned, group string) {
			require.NoError(x, prepared(x.l.NewWorker(x.Context(), group, []string{"t"})).Close())
		},
	} {
		t.Run(name, func(t *testing.T) {
			onOnlyCopy(t, func(x *owned) {
				fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
				create(x, "needle")
				create(x, "elsewhere")
				x.stop()
				for _, file := range prepared(x.disk.Files(simcluster.Dir, ".values")) {
					f := prepared(x.disk.FS().Open(file))
					content := prepared(io.ReadAll(f))
					require.NoError(x, f.Close())
					for at := range content {
						if bytes.HasPrefix(content[at:], []byte("\x00\x06needle")) { // as in the key of a group's record
							require.NoError(x, x.disk.FlipAt(file, int64(at)))
						}
					}
				}
				require.Equal(x, []string{"needle"}, x.accept().Groups)
				groups := prepared(x.l.Groups(x.Context()))
				require.NotContains(x, fmt.Sprint(groups), "needle", "no record has survived")
			})
		})
	}
}

// The lost batch has a put, an overwritten put and a tombstone. Without the tombstone, the log would bring its row back.
func TestTableLogAndIndexAgreeAfterSalvage(t *testing.T) {
	onOnlyCopy(t, func(x *owned) {
		open := func() *leat.TypedTable[string, string] {
			return prepared(leat.OpenTable(x.Context(), x.l, "t", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{}))
		}
		table := open()
		require.NoError(x, table.Put(x.Context(), "deleted", "old"))
		kept := prepared(table.Topic().Encode("kept", "value"))
		kept.Headers = []leat.Header{{Key: "header", Value: []byte("of the row")}}
		require.NoError(x, x.l.Update(x.Context(), func(tx *leat.Tx) error {
			return errors.Join(tx.Produce(kept), table.PutTx(tx, "empty", ""), table.DeleteTx(tx, "deleted"), table.PutTx(tx, "overwritten", "the needle"))
		}))
		require.NoError(x, table.Put(x.Context(), "overwritten", "new"))
		rows := func() (all []leat.Record) {
			for r, err := range open().All().Scan(x.Context()) {
				require.NoError(x, err)
				all = append(all, r.Record)
			}
			return all
		}
		before := rows()
		require.Len(x, before, 3)
		x.stop()
		x.rot("the needle", ".sst", ".blob")
		require.Equal(x, []leat.LostRecords{{Topic: "t", Offset: 1, Next: 5, Count: 1}}, x.accept().Records)

		for range 2 { // on a node, the second round reads a new replica
			require.Equal(x, before, rows())
			var indexed []leat.Record
			byKey := leat.NewIndex(open(), fmt.Sprint("key", time.Now()), leat.StringCodec(), func(key, _ string) []string { return []string{key} })
			for _, r := range prepared(byKey.All().Page(x.Context(), 10)) {
				indexed = append(indexed, r.Record)
			}
			require.Equal(x, before, indexed)

			logged := make(map[string]leat.Record)
			for r, err := range fixture.NewConsumer(x, x.l, leat.Assign("t"), leat.StartAt(leat.Earliest)).RecordsToEnd(x.Context()) {
				require.NoError(x, err)
				r.LeaderEpoch = before[0].LeaderEpoch // a row has none
				logged[string(r.Key)] = r
			}
			maps.DeleteFunc(logged, func(_ string, r leat.Record) bool { return r.Value == nil })
			require.ElementsMatch(x, before, slices.Collect(maps.Values(logged)))
			x.drain()
			time.Sleep(time.Second)
		}
	})
}

func TestSalvageRestartsQueueThatLostState(t *testing.T) {
	onOnlyCopy(t, func(x *owned) {
		take := func(queue, topic string, result error) (string, error) {
			w, err := x.l.NewWorker(x.Context(), queue, []string{topic})
			if err != nil {
				return "", err
			}
			defer func() { _ = w.Close() }() // it repeats the error of Take
			jobs, err := w.Take(fixture.Context(x), 1)
			if err != nil {
				return "", err
			}
			return string(jobs[0].Value), w.Finish(x.Context(), result, jobs...)
		}
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{Retention: 10 * time.Second})
		fixture.CreateTopic(x, x.l, "other", leat.TopicConfig{})
		require.NoError(x, x.l.AlterQueue(x.Context(), "q", func(c *leat.QueueConfig) { c.Start = "latest" }))
		require.NoError(x, prepared(x.l.NewWorker(x.Context(), "q", []string{"t"})).Close())
		fixture.ProduceEach(x, x.l, "t", 0, "deleted", "job")
		fixture.Produce(x, x.l, "other", 0, "unrelated")
		require.NoError(x, fixture.Partition(x, x.l, "t", 0).DeleteRecords(x.Context(), 1))
		// On a node, the long error puts its Raft entry in a blob file.
		text := fmt.Sprintf("%x%x%x%x", sha256.Sum256([]byte{1}), sha256.Sum256([]byte{2}), sha256.Sum256([]byte{3}), sha256.Sum256([]byte{4}))
		require.Equal(x, "job", prepared(take("q", "t", leat.RetryAfter(time.Hour, errors.New(text)))))
		x.stop()
		x.rot(text[20:36], ".blob")
		if x.cluster == nil {
			for range 2 { // the first start finds the damage, and the second salvages the file
				x.start()
				require.ErrorIs(x, errOf(take("q", "t", nil)), leat.ErrCorrupt)
				x.stop()
			}
			x.start()
			require.Equal(x, "unrelated", prepared(take("unrelated", "other", nil)))
			x.stop()
		}
		report := x.accept()
		require.Equal(x, []leat.LostQueue{{Queue: "q", Topic: "t"}}, report.Queues)
		require.Empty(x, report.Records)

		time.Sleep(20 * time.Second)
		require.NoError(x, errOf(fixture.Topic(x, x.l, "t").ApplyRetention(x.Context())))
		require.Equal(x, "job", prepared(take("q", "t", nil)))
		x.drain()
		require.NoError(x, errOf(fixture.Topic(x, x.l, "t").ApplyRetention(x.Context())))
		require.Empty(x, x.values("t"))
	})
}

// Such a group of an earlier release has no stored config, and by default starts at the end.
func TestSalvageRestartsKafkaShareGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const group = "kafka-share-group"
		x := ownedStandalone(t, nil)
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		ctx, stopServing := context.WithCancel(x.Context())
		ln, served := inprocess.NewListener(x.l), make(chan error)
		go func() { served <- ln.Serve(ctx) }()
		client := prepared(kgo.NewClient(kgo.SeedBrokers(inprocess.Addr), kgo.Dialer(ln.Dial)))
		join := kmsg.NewPtrShareGroupHeartbeatRequest()
		join.GroupID, join.MemberID, join.SubscribedTopicNames = group, "member", []string{"t"}
		require.Zero(x, prepared(join.RequestWith(ctx, client)).ErrorCode)
		unset := kmsg.AlterConfigsRequest{Resources: []kmsg.AlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group}}}
		require.Zero(x, prepared(unset.RequestWith(ctx, client)).Resources[0].ErrorCode)
		time.Sleep(time.Second)
		client.Close()
		stopServing()
		require.NoError(x, <-served)
		fixture.ProduceEach(x, x.l, "t", 0, "a", "b")
		w := prepared(x.l.NewWorker(x.Context(), group, []string{"t"}))
		text := fmt.Sprintf("%x", sha256.Sum256(nil)) // only the queue's state has it
		require.NoError(x, w.Finish(x.Context(), leat.RetryAfter(time.Hour, errors.New(text)), prepared(w.Take(x.Context(), 1))...))
		x.stop()
		x.rot(text[20:36])
		require.Equal(x, []leat.LostQueue{{Queue: group, Topic: "t"}}, x.accept().Queues)
		require.EqualValues(x, 2, prepared(x.l.DescribeQueue(x.Context(), group)).Ready)
	})
}

func TestSalvageEndsTransactionThatCoordinatorHasForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := ownedStandalone(t, nil)
		fixture.CreateTopic(x, x.l, "forgotten", leat.TopicConfig{})
		ctx, stopServing := context.WithCancel(x.Context())
		ln, served := inprocess.NewListener(x.l), make(chan error)
		go func() { served <- ln.Serve(ctx) }()
		client := prepared(kgo.NewClient(kgo.SeedBrokers(inprocess.Addr), kgo.Dialer(ln.Dial), kgo.TransactionalID("id")))
		require.NoError(x, client.BeginTransaction())
		require.NoError(x, client.ProduceSync(ctx, &kgo.Record{Topic: "forgotten", Value: []byte("open")}).FirstErr())
		client.Close()
		stopServing()
		require.NoError(x, <-served)
		fixture.Produce(x, x.l, "forgotten", 0, "behind it")
		x.stop()
		x.rot("forgotten", ".sst", ".blob", "") // only the record that adds the partition to the transaction has this name

		report := x.accept()
		require.Len(x, report.Records, 1)
		require.Equal(x, "__transaction_state", report.Records[0].Topic)
		require.Equal(x, []string{"behind it"}, x.values("forgotten"))
	})
}

func TestClusterAbortsOnlyTransactionsThatCoordinatorHasForgotten(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := ownedNode(t, 1)
		ctx := x.Context()
		begin := func(topic, id string) *kgo.Client {
			fixture.CreateTopic(x, x.l, topic, leat.TopicConfig{})
			client := prepared(kgo.NewClient(kgo.SeedBrokers(x.cluster.ClientAddrs()...), kgo.TransactionalID(id), kgo.TransactionTimeout(10*time.Minute),
				kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) { return x.cluster.Dial(ctx, "", addr) })))
			t.Cleanup(client.Close)
			require.NoError(x, client.BeginTransaction())
			require.NoError(x, client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte("open")}).FirstErr())
			fixture.Produce(x, x.l, topic, 0, "behind it")
			return client
		}
		forgotten, remembered := begin("forgotten", "a"), begin("remembered", "b") // the ids have different coordinators
		x.stop()
		x.rot("forgotten", ".sst", ".blob", ".gbsnap", "") // the record that adds the partition to the transaction

		report := prepared(leat.Salvage(ctx, x.cfg, leat.SalvageConfig{Execute: true}))
		x.start()
		require.Len(x, report.Records, 1)
		require.Equal(x, "__transaction_state", report.Records[0].Topic)
		time.Sleep(10 * time.Second)
		require.Equal(x, []string{"behind it"}, x.values("forgotten"))
		require.Error(x, forgotten.EndTransaction(ctx, kgo.TryCommit))
		require.NoError(x, remembered.EndTransaction(ctx, kgo.TryCommit))
		time.Sleep(time.Second) // the marker follows the commit
		require.Equal(x, []string{"open", "behind it"}, x.values("remembered"))
	})
}

func TestSalvageNamesLostMarkerFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := ownedStandalone(t, nil)
		x.stop()
		for _, name := range prepared(x.disk.Files(simcluster.Dir, "")) {
			if strings.HasPrefix(filepath.Base(name), "marker.manifest") {
				require.NoError(x, x.disk.FS().Remove(name))
			}
		}
		require.ErrorIs(x, errOf(leat.Salvage(x.Context(), x.cfg, leat.SalvageConfig{})), leat.ErrCorrupt)
	})
}

func TestNoBackupExpiresUntilLossIsAccepted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const retention = 10 * time.Minute
		bucket := leattest.NewBucket()
		x := ownedStandalone(t, &leat.RemoteConfig{Bucket: bucket, Retention: retention})
		outliveRetention := func() {
			for range 6 {
				fixture.Produce(x, x.l, "t", 0, "later")
				time.Sleep(retention / 2)
			}
		}
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		fixture.Produce(x, x.l, "t", 0, "the needle")
		time.Sleep(time.Minute)
		intact := time.Now()
		time.Sleep(time.Minute)
		x.stop()
		require.NoError(x, x.disk.FS().Remove(filepath.Join(simcluster.Dir, x.rot("the needle")[0])))
		x.start()
		outliveRetention()
		require.Regexp(x, "no backup expires", x.l.Alerts())
		require.NoError(x, leat.Restore(x.Context(), bucket, x.TempDir(), intact))

		x.stop()
		x.accept()
		outliveRetention()
		require.Error(x, leat.Restore(x.Context(), bucket, x.TempDir(), intact))
	})
}

func TestSalvageDerivesIndexFromTieredBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := ownedStandalone(t, &leat.RemoteConfig{Bucket: leattest.NewBucket()})
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{RemoteStorage: true, LocalRetention: time.Second, SegmentAge: time.Second})
		values := []string{largeValue + "a", largeValue + "b"}
		fixture.ProduceEach(x, x.l, "t", 0, values...)
		time.Sleep(time.Minute)
		require.Positive(x, x.l.Metrics().Remote.TieredBytes)
		x.stop()
		intact := x.disk.Save()
		// The index is in the sstable that cannot be salvaged without the bucket.
		index := slices.IndexFunc(prepared(x.disk.Files(simcluster.Dir, ".sst")), func(file string) bool {
			x.disk.Restore(intact)
			seam.Of(&x.cfg).FS = x.disk.FS()
			require.NoError(x, x.disk.FlipAt(file, 10))
			local := x.cfg
			local.Remote = nil
			return errors.Is(errOf(leat.Salvage(x.Context(), local, leat.SalvageConfig{})), leat.ErrRemote)
		})
		require.NotEqual(x, -1, index)
		report := prepared(leat.Salvage(x.Context(), x.cfg, leat.SalvageConfig{}))
		require.Len(x, report.Files, 1)
		require.Empty(x, report.Records)

		// Open needs the bucket for its own salvage, before the Log has attached it.
		x.start()
		if topic, err := x.l.Topic(x.Context(), "t"); err == nil {
			_, _ = topic.PartitionInfos(x.Context()) // finds the damage, unless Open has
		}
		_ = x.l.Close() // the Log may have stopped
		x.start()
		require.Equal(x, values, x.values("t"))
	})
}

func TestSalvageRebuildsRowsAroundHole(t *testing.T) {
	onOnlyCopy(t, func(x *owned) {
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact})
		put := func(key, value string) {
			table := prepared(x.l.Table(x.Context(), "t"))
			require.NoError(x, x.l.Update(x.Context(), func(tx *leat.Tx) error { return tx.Put(table, []byte(key), []byte(value)) }))
		}
		put("a", "earlier")
		put("a", "the needle")
		put("b", "intact")
		x.stop()
		require.Len(x, x.rot("the needle"), 2, "the batch and its row")
		require.Len(x, x.accept().Records, 1)
		put("c", "new")
		x.drain()
		var rows []string
		for r, err := range prepared(x.l.Table(x.Context(), "t")).Scan(x.Context(), leat.KeyRange{}) {
			require.NoError(x, err)
			rows = append(rows, string(r.Value))
		}
		require.Equal(x, []string{"earlier", "intact", "new"}, rows)
	})
}

func TestSalvageLeavesReplicaThatClusterReplaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		x := ownedNode(t, 3)
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		fixture.ProduceEach(x, x.l, "t", 0, "a", "the needle")
		time.Sleep(time.Second)
		x.stop()
		x.rot("the needle")
		report, err := leat.Salvage(x.Context(), x.cfg, leat.SalvageConfig{Execute: true})
		require.NoError(x, err)
		require.Empty(x, report.Records)
		require.Len(x, report.Replicas, 1)
		require.False(x, report.Replicas[0].Only)
		require.Contains(x, report.Replicas[0].Partitions, leat.TopicPartition{Topic: "t"})
		x.start()
		time.Sleep(30 * time.Second)
		x.cluster.Isolate(1)
		c := fixture.NewConsumer(x, x.l, leat.Assign("t"), leat.StartAt(leat.AtOffset(1)))
		require.Equal(x, []string{"0:1=the needle"}, fixture.Values(prepared(c.Poll(fixture.Context(x), 1))))
	})
}

func TestBackupFollowsSalvage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		bucket := leattest.NewBucket()
		x := ownedStandalone(t, &leat.RemoteConfig{Bucket: bucket})
		restored := func(at time.Time) []string {
			dir := filepath.Join(t.TempDir(), "restored")
			require.NoError(x, leat.Restore(x.Context(), bucket, dir, at))
			l := prepared(leat.Open(x.Context(), leat.Config{Dir: dir, Remote: &leat.RemoteConfig{Bucket: bucket, ReadOnly: true}}))
			defer func() { require.NoError(x, l.Close()) }()
			return fixture.CommittedValues(x, l, "t")
		}
		fixture.CreateTopic(x, x.l, "t", leat.TopicConfig{})
		fixture.ProduceEach(x, x.l, "t", 0, "a", "the needle", "b")
		x.stop()
		x.start() // its snapshot has the file that will be damaged
		require.NoError(x, x.l.WaitBackup(x.Context()))
		time.Sleep(time.Minute)
		x.stop()
		before := time.Now()
		time.Sleep(time.Minute)
		x.rot("the needle")
		require.Len(x, x.accept().Records, 1)
		fixture.Produce(x, x.l, "t", 0, "c")
		require.NoError(x, x.l.WaitBackup(x.Context()))
		require.Equal(x, []string{"a", "b", "c"}, restored(time.Time{}))
		require.Equal(x, []string{"a", "the needle", "b"}, restored(before.Add(-time.Second)))
	})
}

func TestSalvageTakesTheLockAndCreatesNothing(t *testing.T) {
	cfg := leat.Config{Dir: filepath.Join(t.TempDir(), "data"), WaitForLock: true}
	salvage := func(ctx context.Context) error {
		return errOf(leat.Salvage(ctx, cfg, leat.SalvageConfig{Execute: true}))
	}
	require.ErrorAs(t, salvage(t.Context()), new(*leat.DirectoryError))
	require.NoDirExists(t, cfg.Dir)
	require.NoError(t, os.Mkdir(cfg.Dir, 0o700))
	require.ErrorAs(t, salvage(t.Context()), new(*leat.DirectoryError))
	require.Empty(t, prepared(os.ReadDir(cfg.Dir)))

	l := prepared(leat.Open(t.Context(), cfg))
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	require.ErrorIs(t, salvage(ctx), context.DeadlineExceeded)
	cfg.WaitForLock = false
	require.ErrorIs(t, salvage(t.Context()), leat.ErrLocked)
	require.NoError(t, l.Close())
	require.NoError(t, salvage(t.Context()))
	cfg.ReadOnly = true
	require.ErrorAs(t, salvage(t.Context()), new(*leat.ConfigError))
}
