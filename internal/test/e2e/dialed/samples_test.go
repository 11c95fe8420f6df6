package dialed

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/dial/protocol"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/internal/wire/queueapi"
)

// sample is a valid request, and the permissions that it needs.
type sample struct {
	code    uint8
	request any // a pointer
	call    func(*raw) error
	needs   []string
}

func sampleOf[Q, R any](op protocol.Op[Q, R], q Q, needs ...string) sample {
	return sample{protocol.Kind(op).Code(), &q, func(c *raw) error { return fixture.OnlyError(call(c, op, q)) }, needs}
}

func (s sample) encode() []byte { return encode(&s.code, s.request) }

// The calls of prepare that keep something.
const feedCall, viewCall = 2, 3

// prepare creates what the samples use. The client's worker "w" has the first four jobs of queue "q".
func prepare(l *leat.Log, c *raw) *raw {
	for _, name := range list("in", "out", "dlq.q") {
		fixture.CreateTopic(c.t, l, name, leat.TopicConfig{Partitions: 1})
	}
	fixture.CreateTopic(c.t, l, "rows", leat.TopicConfig{Table: true, CleanupPolicy: leat.Compact, Partitions: 1})
	_, err := leat.OpenStreams(c.t.Context(), l, "streams", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{Partitions: 1})
	require.NoError(c.t, err)
	fixture.Produce(c.t, l, "in", 0, make([]string, 8)...)
	require.NoError(c.t, l.AlterQueue(c.t.Context(), "q", func(q *leat.QueueConfig) { q.DeadLetterTopic = "dlq.q" }))
	must(c.open(), protocol.OpenFeed, none{})
	must(c, protocol.Read, protocol.ReadRequest{Attempt: 1, Kind: engine.ReadRow, In: ref("rows")})
	must(c, protocol.AttachTopic, protocol.QueueTopic{Group: "q", Topic: "in"})
	require.Len(c.t, must(c, protocol.Exchange, work(4)).Deliveries, 4)
	return c
}

func work(jobs int, acks ...queue.Ack) protocol.At[protocol.ExchangeRequest] {
	return at("in", protocol.ExchangeRequest{Group: "q", Request: sharetype.Request{Request: queue.Request{Member: queue.Member{ID: "w"}, MaxRecords: jobs, MaxBytes: 1 << 10}, Acks: acks}})
}

func ack(job base.Offset, as queue.AckType) queue.Ack {
	return queue.Ack{First: job, Last: job, Type: as}
}

func accept(job base.Offset) []protocol.At[protocol.Acks] {
	return list(at("in", protocol.Acks{Group: "q", Worker: "w", List: list(ack(job, queue.Accept))}))
}

func batchOf(t testing.TB, codec recordbatch.Codec, valueBytes int) protocol.Batch {
	return batchtest.New(t, recordbatch.FinishOptions{Codec: codec, ProducerID: recordbatch.NoProducerID}, func(b *recordbatch.Builder) error {
		return b.Append(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC).UnixMilli(), []byte("k"), make([]byte, valueBytes), nil)
	})
}

// samples returns requests for every operation, which succeed in this order after prepare.
func samples(t testing.TB) []sample {
	const (
		describeIn, readIn, writeIn = "describe topic in", "read topic in", "write topic in"
		readRows, writeRows         = "read topic rows", "write topic rows"
		describeG, readG, deleteG   = "describe group g", "read group g", "delete group g"
		describeQ, readQ, deleteQ   = "describe group q", "read group q", "delete group q"
	)
	in, batch, keys := at("in", none{}), batchOf(t, recordbatch.None, 1), storetype.KeyRange{From: []byte("a"), To: []byte("b")}
	put, absent := list(at("rows", batch)), list(at("rows", storetype.RowCondition{Key: keys.From, Offset: -1}))
	offsets := coordinator.CommitRequest{Group: "g", Offsets: list(coordinator.OffsetCommit{Topic: "in", Offset: 1})}
	partitions := list(coordinator.TopicPartitions{Topic: "in", Partitions: list[int32](0)})
	settings := engine.Settings{Partitions: 1, Properties: map[string]string{"retention.ms": "86400000"}}
	job, schedule := queueapi.JobID{Topic: "in", Offset: 3}, queueapi.Schedule{Name: "s", Every: time.Hour, Topic: "in"}
	return []sample{
		sampleOf(protocol.Sync, protocol.SyncRequest{Topic: "in", Current: true}, describeIn),
		sampleOf(protocol.Events, none{}),
		sampleOf(protocol.Deleted, list(ref("in").Topic)),
		sampleOf(protocol.Time, none{}),
		sampleOf(protocol.Ready, none{}),

		sampleOf(protocol.Get, at("rows", keys.From), readRows),
		sampleOf(protocol.Read, protocol.ReadRequest{Kind: engine.ReadLast, In: ref("in")}, readIn),
		sampleOf(protocol.Read, protocol.ReadRequest{View: viewCall, Attempt: 1, Kind: engine.ReadRows, In: ref("rows"), Keys: keys, RowsMax: 1}, readRows),
		sampleOf(protocol.GetStale, at("rows", keys.From), readRows),
		sampleOf(protocol.ReadMany, protocol.ReadManyRequest{Reads: []protocol.ReadRequest{{Kind: engine.ReadLast, In: ref("in")},
			{Kind: engine.ReadRows, In: ref("rows"), Keys: keys, RowsMax: 1}}}, readIn, readRows),
		sampleOf(protocol.ReadStale, protocol.ReadRequest{Kind: engine.ReadLast, In: ref("in")}, readIn),
		sampleOf(protocol.Validate, viewCall),
		sampleOf(protocol.CheckStreams, none{}),
		sampleOf(protocol.WatchStream, at("streams", protocol.StreamWatch{Keys: keys}), "read topic streams"),
		sampleOf(protocol.TakeTurn, protocol.TurnRequest{Claim: list(at("rows", protocol.Span{}), at("rows", protocol.Span{From: keys.From, To: keys.To, Write: true}))}, readRows, writeRows),
		sampleOf(protocol.Commit, protocol.CommitRequest{Batches: put, Ranges: list(at("rows", storetype.RangeCondition{Newest: -1, Keys: list(keys)}))}, readRows, writeRows),
		sampleOf(protocol.Commit, protocol.CommitRequest{Batches: put, Rows: absent, Merged: 2}, readRows, writeRows),
		sampleOf(protocol.Commit, protocol.CommitRequest{Batches: list(at("in", batch)), Lasts: list(at("in", storetype.LastRecord{Offset: 7, Newest: 7}))}, readIn, writeIn),
		sampleOf(protocol.Commit, protocol.CommitRequest{Acks: accept(0)}, readQ, readIn),
		sampleOf(protocol.Commit, protocol.CommitRequest{Batches: put, Offsets: &offsets}, writeRows, readG, readIn),

		sampleOf(protocol.DescribePartition, in, describeIn),
		sampleOf(protocol.Bounds, in, describeIn),
		sampleOf(protocol.StableEnd, in, describeIn),
		sampleOf(protocol.CountRecords, at("in", protocol.CountRequest{To: 1, Committed: true}), describeIn),
		sampleOf(protocol.OffsetForTime, at("in", int64(0)), describeIn),
		sampleOf(protocol.ProducerIDs, none{}, writeIn),
		sampleOf(protocol.Append, protocol.AppendRequest{Batches: list(at("out", batch))}, "write topic out"),
		sampleOf(protocol.AwaitAppend, protocol.PendingBatch{Call: feedCall}),
		sampleOf(protocol.DeleteRecords, at("out", base.Offset(1)), "delete topic out"),
		sampleOf(protocol.Verify, at("in", protocol.History{High: 8, Last: protocol.Fingerprint{Next: 8}}), readIn),
		sampleOf(protocol.OpenFeed, none{}),
		sampleOf(protocol.Fetch, protocol.FetchRequest{Feed: feedCall, MaxBytes: 100, Changes: list(protocol.ReaderChange{In: ref("in"), MaxBytes: 100, Report: true})}, readIn),

		sampleOf(protocol.CommitOffsets, offsets, readG, readIn),
		sampleOf(protocol.ResetOffsets, coordinator.ResetRequest{Group: "g", Offsets: offsets.Offsets}, readG, readIn),
		sampleOf(protocol.FetchOffsets, coordinator.FetchRequest{Group: "g", Partitions: partitions}, describeG, describeIn),
		sampleOf(protocol.Heartbeat, coordinator.HeartbeatRequest{Group: "g", Member: "m", RebalanceTimeout: time.Minute, Topics: list("in")}, readG, readIn),
		sampleOf(protocol.WatchMember, protocol.MemberWatch{Group: "g", Member: "m"}, readG),
		sampleOf(protocol.DescribeGroup, "g", describeG, describeIn),
		sampleOf(protocol.ListGroups, none{}),
		sampleOf(protocol.Heartbeat, coordinator.HeartbeatRequest{Group: "g", Member: "m", Epoch: coordinator.LeaveEpoch, Owned: partitions}, readG),
		sampleOf(protocol.DeleteOffsets, coordinator.DeleteRequest{Group: "g", Partitions: partitions}, deleteG, readIn),
		sampleOf(protocol.DeleteGroup, "g", deleteG),

		sampleOf(protocol.Exchange, work(1, ack(3, queue.Release)), readQ, readIn),
		sampleOf(protocol.HasShare, at("in", "q"), readQ, readIn),
		sampleOf(protocol.AddWorker, "q", readQ),
		sampleOf(protocol.AttachTopic, protocol.QueueTopic{Group: "q", Topic: "in"}, readQ, readIn),
		sampleOf(protocol.QueueSettings, "q", describeQ),
		sampleOf(protocol.AlterQueue, protocol.GroupConfig{Group: "q"}, readQ),
		sampleOf(protocol.AlterQueue, protocol.GroupConfig{Group: "q", Properties: map[string]string{properties.DeadLetterTopic: "dlq.q"}}, describeQ, "alter-configs group q", "write topic dlq.q", readIn),
		sampleOf(protocol.AlterQueue, protocol.GroupConfig{Group: "new"}, "describe group new", "alter-configs group new", "write topic dlq.new", "create topic dlq.new"),
		sampleOf(protocol.ListQueues, none{}),
		sampleOf(protocol.DescribeQueue, "q", describeQ, describeIn),
		sampleOf(protocol.Redrive, "q", readQ, "read topic dlq.q", writeIn),
		sampleOf(protocol.QueryQueue, queueapi.Request{Op: queueapi.ListJobs, Group: "q", State: queue.Ready, Limit: 1}, describeQ, readIn),
		sampleOf(protocol.OperateQueue, queueapi.Request{Op: queueapi.RescheduleJob, Group: "q", Job: job, At: 1 << 40}, readQ, readIn),
		sampleOf(protocol.OperateQueue, queueapi.Request{Op: queueapi.RunJob, Group: "q", Job: job}, readQ, readIn),
		sampleOf(protocol.OperateQueue, queueapi.Request{Op: queueapi.CancelJob, Group: "q", Job: job}, readQ, readIn),
		sampleOf(protocol.OperateQueue, queueapi.Request{Op: queueapi.RunJobs, Group: "q", State: queue.Retrying}, readQ, readIn),
		sampleOf(protocol.OperateQueue, queueapi.Request{Op: queueapi.CancelJobs, Group: "q", State: queue.InFlight}, readQ, readIn),
		sampleOf(protocol.OperateQueue, queueapi.Request{Op: queueapi.SetSchedule, Schedule: schedule}, writeIn),
		sampleOf(protocol.QueryQueue, queueapi.Request{Op: queueapi.ListSchedules}),
		sampleOf(protocol.OperateQueue, queueapi.Request{Op: queueapi.DeleteSchedule, Schedule: schedule}, writeIn),
		sampleOf(protocol.OperateQueue, queueapi.Request{Op: queueapi.DetachTopic, Group: "q", Topic: "in"}, deleteQ, readIn),
		sampleOf(protocol.OperateQueue, queueapi.Request{Op: queueapi.DeleteQueue, Group: "q"}, deleteQ),

		sampleOf(protocol.CreateTopic, protocol.NewTopic{Name: "new", Settings: settings}, "create topic new"),
		sampleOf(protocol.AlterTopic, at("out", protocol.Swap{Old: engine.Settings{Partitions: 1}, New: settings}), "alter-configs topic out"),
		sampleOf(protocol.AlterTopic, at("out", protocol.Swap{Old: settings, New: engine.Settings{Partitions: 1, Factor: 1}}), "alter-configs topic out", "alter cluster kafka-cluster"),
		sampleOf(protocol.AddPartitions, at("out", 2), "alter topic out"),
		sampleOf(protocol.DescribeTopic, in, describeIn),
		sampleOf(protocol.Retain, in, "alter topic in"),
		sampleOf(protocol.Compact, at("rows", none{}), "alter topic rows"),
		sampleOf(protocol.DeleteTopic, at("out", none{}), "delete topic out"),
		sampleOf(protocol.AggregateNotice, at("rows", none{}), "read topic rows"),
		sampleOf(protocol.DeleteAggregateTable, at("rows", none{}), "delete topic rows"),
		sampleOf(protocol.PollErasure, "id", "alter cluster kafka-cluster"),
	}
}
