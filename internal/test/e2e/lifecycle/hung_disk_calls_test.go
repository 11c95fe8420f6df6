package lifecycle

import (
	"context"
	"errors"
	"iter"
	"log/slog"
	"maps"
	"net"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/mirror"
	"github.com/leatlog/leat/replication"
	"github.com/leatlog/leat/replication/replicationtest"
)

// hungCall is the environment of a call whose disk hangs. Its methods create what the call needs. Go evaluates
// a receiver before the arguments, so in h.worker().Take(h.hang(), 1) the disk hangs only for Take.
type hungCall struct {
	*leat.Log
	t         *testing.T
	ctx       context.Context // for the preparations
	health    *leat.Health
	clustered bool
	stall     func()
	began     chan struct{} // closed by hang
	// rivals are writes to what the call uses, which may be waiting for the disk already. Their results do not matter.
	rivals []func() error
}

// hang makes the disk hang, and returns a context that ends a second later.
func (h *hungCall) hang() context.Context {
	ctx, cancel := context.WithTimeout(h.ctx, time.Second)
	h.t.Cleanup(cancel)
	h.stall()
	close(h.began)
	return ctx
}

// hangLater returns the context for a call that runs a function. The function calls hang.
func (h *hungCall) hangLater() (_ context.Context, hang func()) {
	ctx, cancel := context.WithCancel(h.ctx)
	var called atomic.Bool
	return ctx, func() {
		if !called.Swap(true) {
			context.AfterFunc(h.hang(), cancel)
		}
	}
}

func prepared[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (h *hungCall) table() *leat.TypedTable[string, string] {
	return prepared(leat.OpenTable(h.ctx, h.Log, "rows", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{}))
}

func (h *hungCall) streams() *leat.Streams[string, string] {
	s := prepared(leat.OpenStreams(h.ctx, h.Log, "streams", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{}))
	add := func() error { return errOf(s.Append(h.ctx, "k", leat.AnyVersion, "v")) }
	prepared(0, add())
	h.rivals = append(h.rivals, add)
	return s
}

func (h *hungCall) index() *leat.Index[string, string, string] {
	return leat.NewIndex(h.table(), "value", leat.StringCodec(), func(_, v string) []string { return []string{v} })
}

func (h *hungCall) typed() *leat.TypedTopic[string, string] {
	return prepared(leat.OpenTopic(h.ctx, h.Log, "t", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{}))
}

// aggregate opens an aggregate that counts the records of source.
func aggregate(ctx context.Context, source *leat.TypedTopic[string, string]) (*leat.Aggregate[string, int], error) {
	type record = leat.TypedRecord[string, string]
	return leat.OpenAggregate(ctx, source, "count", leat.StringCodec(), leat.IntCodec[int](), func(record) []string { return []string{"all"} },
		func(_ string, n *int, _ record) error { *n++; return nil }, leat.AggregateConfig[string]{})
}

func (h *hungCall) rows() *leat.Table          { return prepared(h.Table(h.ctx, "rows")) }
func (h *hungCall) topic(s string) *leat.Topic { return prepared(h.Topic(h.ctx, s)) }
func (h *hungCall) unused() *leat.Partition    { return prepared(h.topic("unused").Partition(0)) }
func (h *hungCall) producer() *leat.Producer   { return prepared(h.NewProducer()) }
func (h *hungCall) consumer() *leat.Consumer   { return prepared(h.NewConsumer(leat.Assign("t"))) }
func (h *hungCall) worker() *leat.Worker       { return prepared(h.NewWorker(h.ctx, "q", []string{"t"})) }

// member returns a member of the group "g" with an offset to commit.
func (h *hungCall) member() *leat.ConsumerGroup {
	g := prepared(h.JoinGroup(h.ctx, "g", []string{"t"}))
	g.Mark(prepared(g.Poll(h.ctx, 1))[0])
	return g
}

func (h *hungCall) withGroup() *leat.Log {
	h.rivals = append(h.rivals, func() error { return errOf(h.ResetGroupOffsets(h.ctx, "g", leat.Latest, "t")) })
	return prepared(h.Log, h.member().Close())
}

// withQueue creates the queue "q", in which job 0 is dead and job 1 is waiting for a retry.
func (h *hungCall) withQueue() *leat.Log {
	h.rivals = append(h.rivals, func() error { return errOf(h.CancelJob(h.ctx, "q", leat.JobID{Topic: "t", Offset: 2})) })
	w := h.worker()
	for _, outcome := range []error{leat.Reject(os.ErrInvalid), leat.Snooze(time.Hour)} {
		prepared(w, w.Finish(h.ctx, outcome, prepared(w.Take(h.ctx, 1))...))
	}
	time.Sleep(time.Second)
	return prepared(h.Log, w.Close())
}

// mirror returns a mirror into the Log, and a function that gives it a record to copy. With run, it is running.
func (h *hungCall) mirror(run bool) (m *mirror.Mirror, produce func()) {
	source := fixture.Open(h.t, leat.Config{AutoCreateTopics: true})
	produce = func() { fixture.Produce(h.t, source, "from", 0, "v") }
	produce()
	prepared(h, source.SetGroupOffsets(h.ctx, "g", map[leat.TopicPartition]leat.OffsetAndMetadata{{Topic: "from"}: {Offset: 1}}))
	m = prepared(mirror.New(mirror.Local(source), mirror.Local(h.Log), mirror.Config{Name: "m", Logger: slog.New(slog.DiscardHandler), Topics: map[string]string{"from": "to"}}))
	if run {
		ended := make(chan error)
		go func() { ended <- m.Run(h.ctx) }()
		h.t.Cleanup(func() { <-ended })
		prepared(m, m.Flush(h.ctx))
	}
	return m, produce
}

// otherDisk returns a Config whose disk hangs too.
func (h *hungCall) otherDisk(withLog bool) (cfg leat.Config) {
	disk := faultdisk.New(1)
	cfg.Dir, seam.Of(&cfg).FS = "other", disk.FS()
	if withLog {
		prepared(cfg, prepared(leat.Open(h.ctx, cfg)).Close())
	}
	disk.HangSync()
	h.t.Cleanup(func() { disk.Repair(); time.Sleep(time.Second) })
	return cfg
}

func errOf(results ...any) error {
	err, _ := results[len(results)-1].(error)
	return err
}

func errOfLoop[T any](all iter.Seq2[T, error]) error {
	for _, err := range all {
		if err != nil {
			return err
		}
	}
	return nil
}

// hungCalls has an entry for each function and method of the packages leat and mirror that takes a context. Text after a space
// names a variant.
func hungCalls() map[string]func(h *hungCall) error {
	type H = *hungCall
	var (
		topics   = []string{"t"}
		tp       = leat.TopicPartition{Topic: "t"}
		offsets  = map[leat.TopicPartition]leat.OffsetAndMetadata{tp: {Offset: 2}}
		record   = leat.Record{Topic: "t"}
		write    = func(tx *leat.Tx) error { return tx.Produce(record) }
		job      = leat.JobID{Topic: "t", Offset: 1}
		schedule = leat.Schedule{Name: "s", Every: time.Hour, Topic: "t"}
		text     = leat.StringCodec()
		key      = []byte("k")
		defaults leat.TopicConfig
		start    leat.TablePosition
	)
	return map[string]func(H) error{
		"Open":           func(h H) error { return errOf(leat.Open(h.hang(), h.otherDisk(false))) },
		"DescribeBackup": func(h H) error { return errOf(leat.DescribeBackup(h.hang(), h.bucket())) },
		"Restore":        func(h H) error { dir := h.t.TempDir(); return leat.Restore(h.hang(), h.bucket(), dir, time.Time{}) },
		"Recover": func(h H) error {
			cfg := h.otherDisk(true)
			return errOf(replication.Recover(h.hang(), cfg, replication.RecoverConfig{Lost: []uint64{2}}))
		},
		"Salvage": func(h H) error {
			cfg := h.otherDisk(true)
			return errOf(leat.Salvage(h.hang(), cfg, leat.SalvageConfig{}))
		},
		"Convert": func(h H) error { // it has only the OS file system, so the disk of its key file hangs instead
			keys := func(context.Context) ([][]byte, error) { time.Sleep(time.Minute); return nil, os.ErrDeadlineExceeded }
			h.t.Cleanup(func() { time.Sleep(time.Minute) })
			return errOf(leat.Convert(h.hang(), leat.ConvertConfig{From: "from", To: "to", Encryption: keys}))
		},
		"Index.Sync":      func(h H) error { return h.index().Sync(h.hang()) },
		"IndexRange.Page": func(h H) error { return errOf(h.index().All().Page(h.hang(), 1)) },
		"Log.KeepRunning": func(h H) error {
			ctx := h.hang()
			return h.KeepRunning(ctx, func() error { return h.Update(ctx, write) })
		},
		"OpenTable":    func(h H) error { return errOf(leat.OpenTable(h.hang(), h.Log, "new", text, text, defaults)) },
		"OpenTopic":    func(h H) error { return errOf(leat.OpenTopic(h.hang(), h.Log, "new", text, text, defaults)) },
		"Health.Ready": func(h H) error { return h.health.Ready(h.hang()) },

		"OpenAggregate": func(h H) error { source := h.typed(); return errOf(aggregate(h.hang(), source)) },
		"Aggregate.Sync": func(h H) error {
			a := prepared(aggregate(h.ctx, h.typed()))
			prepared(a.Sync(h.ctx))
			prepared(h.typed().Produce(h.ctx, "d", "v")) // its commit is due after the disk has begun to hang
			return errOf(a.Sync(h.hang()))
		},
		"Log.Aggregates": func(h H) error { prepared(aggregate(h.ctx, h.typed())); return errOf(h.Aggregates(h.hang())) },
		"Log.DeleteAggregate": func(h H) error {
			prepared(0, prepared(aggregate(h.ctx, h.typed())).Close())
			return h.DeleteAggregate(h.hang(), "count")
		},
		"Log.WaitProcessed": func(h H) error { return h.withGroup().WaitProcessed(h.hang(), "g", "t") },

		"Consumer.Poll":               func(h H) error { return errOf(h.consumer().Poll(h.hang(), 1)) },
		"Consumer.Records":            func(h H) error { return errOfLoop(h.consumer().Records(h.hang())) },
		"Consumer.RecordsToEnd":       func(h H) error { return errOfLoop(h.consumer().RecordsToEnd(h.hang())) },
		"Consumer.SeekToTime":         func(h H) error { return h.consumer().SeekToTime(h.hang(), time.Now()) },
		"ConsumerGroup.Commit":        func(h H) error { return h.member().Commit(h.hang()) },
		"ConsumerGroup.CommitOffsets": func(h H) error { return h.member().CommitOffsets(h.hang(), offsets) },
		"ConsumerGroup.Committed":     func(h H) error { return errOf(h.member().Committed(h.hang(), tp)) },
		"ConsumerGroup.Poll":          func(h H) error { return errOf(h.member().Poll(h.hang(), 1)) },
		"ConsumerGroup.Records":       func(h H) error { return errOfLoop(h.member().Records(h.hang())) },

		"Log.AddPartitions": func(h H) error { return h.AddPartitions(h.hang(), "t", 2) },
		"Log.AlterTopic": func(h H) error {
			return h.AlterTopic(h.hang(), "t", func(c *leat.TopicConfig) { c.Retention = time.Hour })
		},
		"Log.Checkpoint":  func(h H) error { return h.Checkpoint(h.hang(), "backup") },
		"Log.CreateTopic": func(h H) error { return errOf(h.CreateTopic(h.hang(), "new", defaults)) },
		"Log.DeleteTopic": func(h H) error { return h.DeleteTopic(h.hang(), "t") },
		"Log.Ready":       func(h H) error { return h.Ready(h.hang()) },
		"Log.Table":       func(h H) error { return errOf(h.Table(h.hang(), "unused")) },
		"Log.Topic":       func(h H) error { return errOf(h.Topic(h.hang(), "t")) },
		"Log.Topics":      func(h H) error { return errOf(h.Topics(h.hang())) },
		"Log.WaitBackup":  func(h H) error { return h.WaitBackup(h.hang()) },

		"Log.ClusterInfo":                 func(h H) error { return errOf(h.ClusterInfo(h.hang())) },
		"Log.DialClient":                  func(h H) error { return errOf(h.DialClient(h.hang(), "")) },
		"Log.DialNode":                    func(h H) error { return errOf(h.DialNode(h.hang(), "")) },
		"Log.DrainNode":                   func(h H) error { return h.DrainNode(h.hang(), 3) },
		"Log.FinalizeUpgrade":             func(h H) error { return h.FinalizeUpgrade(h.hang()) },
		"Log.RemoveNode":                  func(h H) error { return h.RemoveNode(h.hang(), 3) },
		"Log.SetDefaultReplicationFactor": func(h H) error { return h.SetDefaultReplicationFactor(h.hang(), 1) },
		"Log.SetReplicationFactor":        func(h H) error { return h.SetReplicationFactor(h.hang(), "t", 1) },
		"Log.UndrainNode":                 func(h H) error { return h.UndrainNode(h.hang(), 3) },

		"Log.UploadBackup": func(h H) error {
			return h.UploadBackup(h.hang(), leat.UploadConfig{Bucket: leat.DirBucket(h.t.TempDir()), Dir: "staging"})
		},

		"Log.DeleteGroup":        func(h H) error { return h.withGroup().DeleteGroup(h.hang(), "g") },
		"Log.DeleteGroupOffsets": func(h H) error { return h.withGroup().DeleteGroupOffsets(h.hang(), "g", tp) },
		"Log.DescribeGroup":      func(h H) error { return errOf(h.withGroup().DescribeGroup(h.hang(), "g")) },
		"Log.GroupLag":           func(h H) error { return errOf(h.withGroup().GroupLag(h.hang(), "g")) },
		"Log.GroupOffsets":       func(h H) error { return errOf(h.withGroup().GroupOffsets(h.hang(), "g")) },
		"Log.Groups":             func(h H) error { return errOf(h.withGroup().Groups(h.hang())) },
		"Log.JoinGroup":          func(h H) error { return errOf(h.withGroup().JoinGroup(h.hang(), "g", topics)) },
		"Log.JoinGroup first":    func(h H) error { return errOf(h.JoinGroup(h.hang(), "g", topics)) },
		"Log.ResetGroupOffsets": func(h H) error {
			return errOf(h.withGroup().ResetGroupOffsets(h.hang(), "g", leat.Latest, "t", "unused"))
		},
		"Log.SetGroupOffsets": func(h H) error { return h.withGroup().SetGroupOffsets(h.hang(), "g", offsets) },

		"Log.AlterQueue": func(h H) error {
			return h.withQueue().AlterQueue(h.hang(), "q", func(c *leat.QueueConfig) { c.Paused = true })
		},
		"Log.CancelJob":  func(h H) error { return errOf(h.withQueue().CancelJob(h.hang(), "q", job)) },
		"Log.CancelJobs": func(h H) error { return errOf(h.withQueue().CancelJobs(h.hang(), "q", leat.JobSelection{All: true})) },
		"Log.RunJobs": func(h H) error {
			prepared(h.withQueue().RescheduleJob(h.ctx, "q", job, time.Now().Add(time.Hour)))
			return errOf(h.RunJobs(h.hang(), "q", leat.JobSelection{All: true}))
		},
		"Log.Erase":           func(h H) error { return errOf(h.Erase(h.hang(), nil)) },
		"Log.DeleteQueue":     func(h H) error { return h.withQueue().DeleteQueue(h.hang(), "q") },
		"Log.DescribeQueue":   func(h H) error { return errOf(h.withQueue().DescribeQueue(h.hang(), "q")) },
		"Log.DetachQueue":     func(h H) error { return h.withQueue().DetachQueue(h.hang(), "q", "t") },
		"Log.Jobs":            func(h H) error { return errOf(h.withQueue().Jobs(h.hang(), "q", leat.JobQuery{State: leat.JobReady})) },
		"Log.NewWorker":       func(h H) error { return errOf(h.withQueue().NewWorker(h.hang(), "q", []string{"t", "unused"})) },
		"Log.NewWorker first": func(h H) error { return errOf(h.NewWorker(h.hang(), "q", topics)) },
		"Log.Queues":          func(h H) error { return errOf(h.withQueue().Queues(h.hang())) },
		"Log.Redrive":         func(h H) error { return errOf(h.withQueue().Redrive(h.hang(), "q")) },
		"Log.RescheduleJob": func(h H) error {
			return errOf(h.withQueue().RescheduleJob(h.hang(), "q", job, time.Now().Add(time.Minute)))
		},
		"Log.RunJob":  func(h H) error { return errOf(h.withQueue().RunJob(h.hang(), "q", job)) },
		"Worker.Take": func(h H) error { return errOf(h.worker().Take(h.hang(), 1)) },
		"Worker.Finish": func(h H) error {
			w := h.worker()
			jobs := prepared(w.Take(h.ctx, 1))
			return w.Finish(h.hang(), nil, jobs...)
		},
		"Log.Work": func(h H) error {
			ctx, hang := h.hangLater()
			return h.Work(ctx, "q", topics, func(context.Context, *leat.Job) error { hang(); return nil })
		},
		"TypedTopic.Work": func(h H) error {
			h.withQueue()
			return h.typed().Work(h.hang(), "q", func(context.Context, *leat.Job, leat.TypedRecord[string, string]) error { return nil })
		},

		"Log.SetSchedule":    func(h H) error { return h.SetSchedule(h.hang(), schedule) },
		"Log.DeleteSchedule": func(h H) error { return prepared(h, h.SetSchedule(h.ctx, schedule)).DeleteSchedule(h.hang(), "s") },
		"Log.Schedules":      func(h H) error { return errOf(prepared(h, h.SetSchedule(h.ctx, schedule)).Schedules(h.hang())) },

		"Log.Update":             func(h H) error { return h.Update(h.hang(), write) },
		"Log.UpdateWithMetadata": func(h H) error { return errOf(h.UpdateWithMetadata(h.hang(), write)) },
		"Log.Update of a job": func(h H) error {
			j := prepared(h.worker().Take(h.ctx, 1))[0]
			return h.Update(h.hang(), func(tx *leat.Tx) error { return tx.Ack(j) })
		},
		"Log.Update of an offset": func(h H) error {
			g := h.member()
			r := prepared(g.Poll(h.ctx, 1))[0]
			return h.Update(h.hang(), func(tx *leat.Tx) error { return tx.Mark(g, r) })
		},
		"Log.View": func(h H) error {
			rows := h.rows()
			return h.View(h.hang(), func(tx *leat.Tx) error { return errOf(tx.Get(rows, key)) })
		},
		"Log.Process": func(h H) error {
			ctx, hang := h.hangLater()
			return h.Process(ctx, "g", topics, func(tx *leat.Tx, _ leat.Record) error {
				hang()
				return tx.Produce(leat.Record{Topic: "rows", Key: key})
			})
		},
		"TypedTopic.Process": func(h H) error {
			h.withGroup()
			return h.typed().Process(h.hang(), "g", func(*leat.Tx, leat.TypedRecord[string, string]) error { return nil })
		},

		"Partition.DeleteRecords":    func(h H) error { return prepared(h.topic("t").Partition(0)).DeleteRecords(h.hang(), 1) },
		"Partition.Info":             func(h H) error { return errOf(h.unused().Info(h.hang())) },
		"Partition.OffsetForTime":    func(h H) error { return errOf(h.unused().OffsetForTime(h.hang(), time.Now())) },
		"Topic.Compact":              func(h H) error { return errOf(h.topic("rows").Compact(h.hang())) },
		"Topic.PartitionInfos":       func(h H) error { return errOf(h.topic("unused").PartitionInfos(h.hang())) },
		"Topic.StoredPartitionInfos": func(h H) error { return errOf(h.topic("unused").StoredPartitionInfos(h.hang())) },
		"Topic.ApplyRetention": func(h H) error {
			prepared(h, h.AlterTopic(h.ctx, "t", func(c *leat.TopicConfig) { c.RetentionBytes = 1 }))
			return errOf(h.topic("t").ApplyRetention(h.hang()))
		},

		"Producer.ProduceSync": func(h H) error { return errOf(h.producer().ProduceSync(h.hang(), record)) },
		"Producer.Produce": func(h H) error {
			h.producer().Produce(h.hang(), leat.Record{Topic: "new"}, func(leat.RecordMetadata, error) {})
			return nil
		},
		"Producer.Flush": func(h H) error {
			p, ctx := h.producer(), h.hang()
			p.Produce(ctx, record, nil)
			return p.Flush(ctx)
		},
		"TypedTopic.Produce": func(h H) error { return errOf(h.typed().Produce(h.hang(), "k", "v")) },

		"Table.Changes":         func(h H) error { return errOfLoop(h.rows().Changes(h.hang(), leat.KeyRange{}, start)) },
		"Table.Get":             func(h H) error { return errOf(h.rows().Get(h.hang(), key)) },
		"Table.Scan":            func(h H) error { return errOfLoop(h.rows().Scan(h.hang(), leat.KeyRange{})) },
		"TypedRange.Changes":    func(h H) error { return errOfLoop(h.table().All().Changes(h.hang(), start)) },
		"TypedRange.Scan":       func(h H) error { return errOfLoop(h.table().All().Scan(h.hang())) },
		"IndexRange.Scan":       func(h H) error { return errOfLoop(h.index().All().Scan(h.hang())) },
		"Table.GetMany":         func(h H) error { _, _, err := h.rows().GetMany(h.hang(), key); return err },
		"TypedRange.Page":       func(h H) error { return errOf(h.table().All().Page(h.hang(), 1)) },
		"TypedTable.GetMany":    func(h H) error { _, _, err := h.table().GetMany(h.hang(), "k"); return err },
		"TypedTable.PutAll":     func(h H) error { return h.table().PutAll(h.hang(), maps.All(map[string]string{"k": "v"})) },
		"TypedTopic.ProduceAll": func(h H) error { return h.typed().ProduceAll(h.hang(), maps.All(map[string]string{"k": "v"})) },
		"TypedTopic.ProduceRecords": func(h H) error {
			return errOf(h.typed().ProduceRecords(h.hang(), leat.TypedRecord[string, string]{Key: "k"}))
		},
		"TypedTable.Delete":    func(h H) error { return h.table().Delete(h.hang(), "k") },
		"TypedTable.Get":       func(h H) error { return errOf(h.table().Get(h.hang(), "k")) },
		"TypedTable.GetRecord": func(h H) error { return errOf(h.table().GetRecord(h.hang(), "k")) },
		"TypedTable.Put":       func(h H) error { return h.table().Put(h.hang(), "k", "v") },

		"OpenStreams":    func(h H) error { return errOf(leat.OpenStreams(h.hang(), h.Log, "new", text, text, defaults)) },
		"Streams.Append": func(h H) error { return errOf(h.streams().Append(h.hang(), "k", leat.AnyVersion, "v")) },
		"Streams.Delete": func(h H) error { return h.streams().Delete(h.hang(), "k") },
		"Streams.Follow": func(h H) error { return errOfLoop(h.streams().Follow(h.hang(), "k", 0)) },
		"Streams.Read":   func(h H) error { return errOfLoop(h.streams().Read(h.hang(), "k", 0)) },

		"Mirror.Run":             func(h H) error { m, _ := h.mirror(false); return m.Run(h.hang()) },
		"Mirror.TranslateGroups": func(h H) error { m, _ := h.mirror(true); return m.TranslateGroups(h.hang(), "g") },
		"Mirror.RewindGroups":    func(h H) error { m, _ := h.mirror(true); return m.RewindGroups(h.hang(), "g") },
		"Mirror.Flush": func(h H) error {
			m, produce := h.mirror(true)
			ctx := h.hang()
			produce()
			return m.Flush(ctx)
		},
		"Dial": func(h H) error {
			addr, dial := leattest.ServeKafkaInMemory(h.t, h.Log, leat.WithKafkaDial())
			l, err := leat.Dial(h.hang(), leat.DialConfig{Addrs: []string{addr}, Dialer: dial})
			if err != nil {
				return err
			}
			return l.Close()
		},
		"Log.ServeKafka": func(h H) error {
			const addr = "127.0.0.1:9092"
			host := faultnet.New(1).Node("127.0.0.1")
			ln := prepared(host.Listen(addr))
			client := prepared(kgo.NewClient(kgo.SeedBrokers(addr), kgo.RecordDeliveryTimeout(time.Second),
				kgo.Dialer(func(ctx context.Context, _, _ string) (net.Conn, error) { return host.Dial(ctx, addr) })))
			defer client.Close()
			ctx, hang := h.hangLater()
			client.Produce(h.ctx, &kgo.Record{Topic: "t"}, func(*kgo.Record, error) {
				hang()
				client.TryProduce(h.ctx, &kgo.Record{Topic: "t"}, nil)
			})
			return h.ServeKafka(ctx, ln, leat.WithKafkaInsecure())
		},
	}
}

func TestHungCallsCoverTheAPI(t *testing.T) {
	var api string
	for section := range strings.SplitSeq("\n"+string(prepared(os.ReadFile("../../../../docs/api.txt"))), "\npackage ") {
		if name, _, _ := strings.Cut(section, " "); name == "leat" || name == "mirror" || name == "replication" {
			api += section
		}
	}
	var declared []string
	for _, m := range regexp.MustCompile(`func (?:\(\w+ \*?(\w+)[^)]*\) )?(\w+)[^(\n]*\([^(\n)]*context\.Context`).FindAllStringSubmatch(api, -1) {
		declared = append(declared, strings.TrimPrefix(m[1]+"."+m[2], "."))
	}
	var tested []string
	for name := range hungCalls() {
		if !strings.Contains(name, " ") {
			tested = append(tested, name)
		}
	}
	require.ElementsMatch(t, declared, tested, "each call that takes a context needs an entry in hungCalls")
}

// lateness returns how long after its deadline a call may return.
func (h *hungCall) lateness(name string) time.Duration {
	if h.clustered && strings.HasSuffix(name, ".Work") {
		return 30 * time.Second // requests to leaders time out first
	}
	switch name {
	case "Open", "Recover", "Salvage", "Convert", "Restore", "DescribeBackup", "Log.ServeKafka", "Log.Work", "TypedTopic.Work", "Log.JoinGroup":
		return 5 * time.Second
	case "Log.Process", "TypedTopic.Process", "Mirror.Run", "Mirror.TranslateGroups", "Mirror.RewindGroups":
		return 6 * time.Second
	case "Log.CancelJobs", "Log.RunJobs": // they wait a second for the count of their last step
		return 1500 * time.Millisecond
	}
	return 500 * time.Millisecond
}

// check runs a call. With behind set, its rivals are already waiting for the disk.
func (h *hungCall) check(name string, call func(*hungCall) error, behind bool, repair func()) {
	t := h.t
	h.ctx, h.began = t.Context(), make(chan struct{})
	fixture.CreateTopic(t, h.Log, "unused", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact}) // its first use writes to the disk
	table, topic := h.table(), h.typed()
	for _, key := range []string{"a", "b", "c"} {
		prepared(topic.Produce(h.ctx, key, "v"))
		require.NoError(t, table.Put(h.ctx, "k", key))
	}
	h.rivals = append(h.rivals, func() error { return table.Put(h.ctx, "k", "pending") })
	var running sync.WaitGroup
	stall := h.stall
	h.stall = func() {
		time.Sleep(10 * time.Millisecond) // until the preparations are durable
		if stall(); behind {
			for _, rival := range h.rivals {
				running.Go(func() { _ = rival() })
				time.Sleep(10 * time.Millisecond)
			}
		}
	}
	returned := make(chan error, 1)
	running.Go(func() { returned <- call(h) })
	<-h.began
	began := time.Now()
	select {
	case err := <-returned:
		if time.Since(began) >= time.Second && err != nil && !errors.Is(err, context.DeadlineExceeded) && !errors.Is(err, context.Canceled) {
			t.Errorf("the error does not match the context's: %v", err)
		}
	case <-time.After(time.Second + h.lateness(name)):
		t.Errorf("%s has not returned %v after its deadline", name, h.lateness(name))
	}
	repair()
	running.Wait()
	require.NoError(t, table.Put(h.ctx, "k", "after the repair"))
}

func TestCallsReturnOnHungDisk(t *testing.T) {
	for name, call := range hungCalls() {
		for mode, behind := range map[string]bool{"first": false, "behind": true} {
			t.Run(name+"/"+mode, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					health := new(leat.Health)
					l, disk := openOnFaultDisk(t, leat.Config{Health: health, AutoCreateTopics: true})
					(&hungCall{Log: l, t: t, health: health, stall: disk.HangSync}).check(name, call, behind, disk.Repair)
				})
			})
		}
	}
}

func TestClusterCallsReturnOnHungDisks(t *testing.T) {
	testenv.SoakOnly(t, "starts a cluster for each call")
	for name, call := range hungCalls() {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var health [4]leat.Health
				c := replicationtest.NewCluster(t, 3, replicationtest.WithNodeConfig(func(id int, cfg *leat.Config) {
					cfg.Health, cfg.AutoCreateTopics, cfg.Logger = &health[id], true, nil
				}))
				all := func(do func(int)) func() { return func() { do(1); do(2); do(3) } }
				(&hungCall{Log: c.Node(1), t: t, clustered: true, health: &health[1], stall: all(c.HangDisk)}).check(name, call, true, all(c.RepairDisk))
			})
		})
	}
}
