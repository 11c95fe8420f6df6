package coordapi_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/test/batchtest"
)

// TestShareResponsesMatchKafka sends the requests of share groups, and compares the responses with those
// of Apache Kafka 4.3.1, which needs group.share.assignment.interval.ms=0 to record them.
func TestShareResponsesMatchKafka(t *testing.T) {
	checkResponses(t, "testdata/kafka-share-responses.txt", shareResponseOverrides, func(a *groupClient) { (&shareClient{groupClient: a}).run() })
}

// shareResponseOverrides are the responses that differ from Apache Kafka's.
var shareResponseOverrides = map[string]string{
	// leat does not remember which records were acquired, or finished, by someone else.
	`"m" acknowledges [t-0 1..1=[1] 20..20=[1]]  -> ok lock 30000 [t-0 INVALID_REQUEST]`: `"m" acknowledges [t-0 1..1=[1] 20..20=[1]]  -> ok lock 30000 [t-0 INVALID_RECORD_STATE]`,
	`"m" acknowledges [t-0 0..0=[1]] again -> ok lock 30000 [t-0 ok]`:                    `"m" acknowledges [t-0 0..0=[1]] again -> ok lock 30000 [t-0 INVALID_RECORD_STATE]`,
	// Versions without share groups accepted these values, so leat clamps them.
	`configure "strict" share.heartbeat.interval.ms=50000 -> INVALID_CONFIG`: `configure "strict" share.heartbeat.interval.ms=50000 -> ok`,
	`configure "strict" share.session.timeout.ms=10 -> INVALID_CONFIG`:       `configure "strict" share.session.timeout.ms=10 -> ok`,
	`"m" joins "strict" -> [t[0 1]], interval 7000`:                          `"m" joins "strict" -> [t[0 1]], interval 16666`,
	// A partition without state has no leader epoch.
	`offsets "g" [u-0] -> ok [u-0 start -1 epoch 0 lag -1 ok]`:   `offsets "g" [u-0] -> ok [u-0 start -1 epoch -1 lag -1 ok]`,
	`offsets "g" [no-0] -> ok [no-0 start -1 epoch 0 lag -1 ok]`: `offsets "g" [no-0] -> ok [no-0 start -1 epoch -1 lag -1 ok]`,
	`offsets "no" [t-0] -> ok [t-0 start -1 epoch 0 lag -1 ok]`:  `offsets "no" [t-0] -> ok [t-0 start -1 epoch -1 lag -1 ok]`,
	// Kafka fails here if it has an authorizer.
	`"lost" fetches [no-0] for a record -> UNKNOWN_SERVER_ERROR lock 0 []`: `"lost" fetches [no-0] for a record -> ok lock 30000 [no-0 UNKNOWN_TOPIC_ID/ok]`,
}

// shareClient sends the requests of share groups.
type shareClient struct {
	*groupClient
	topics map[[16]byte]string
	ids    map[string][16]byte
}

// shareMember is a member with its share session.
type shareMember struct {
	*shareClient
	group, id      string
	epoch, session int32
}

type ackBatch = kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch

func ack(first, last int64, types ...int8) ackBatch {
	return ackBatch{FirstOffset: first, LastOffset: last, AcknowledgeTypes: types}
}

// sharePart is a partition of a request.
type sharePart struct {
	topic     string
	partition int32
	acks      []ackBatch
}

func t0(acks ...ackBatch) sharePart { return sharePart{"t", 0, acks} }

func (p sharePart) String() string {
	s := fmt.Sprintf("%s-%d", p.topic, p.partition)
	for _, b := range p.acks {
		s += fmt.Sprintf(" %d..%d=%v", b.FirstOffset, b.LastOffset, b.AcknowledgeTypes)
	}
	return s
}

func (a *shareClient) member(group, id string) *shareMember {
	return &shareMember{shareClient: a, group: group, id: id}
}

// await polls, because Kafka applies many changes after its response.
func (a *shareClient) await(cond func() bool) {
	a.t.Helper()
	for end := time.Now().Add(20 * time.Second); !cond(); time.Sleep(20 * time.Millisecond) {
		require.True(a.t, time.Now().Before(end), "timed out after\n%s", &a.out)
	}
}

func (a *shareClient) configure(group, name, value string) {
	a.say("configure %q %s=%s -> %s", group, name, value, errorName(a.setConfig(group, name, value)))
}

func (a *shareClient) setConfig(group, name, value string) (code int16) {
	req := &kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeGroupConfig,
		ResourceName: a.name(group), Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{{Name: name, Value: &value}}}}}
	return a.ask(1, req).(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode
}

func (a *shareClient) prepareTopics() {
	a.topics, a.ids = map[[16]byte]string{{9}: "no"}, map[string][16]byte{"no": {9}}
	for _, name := range []string{"t", "u"} {
		a.await(func() bool {
			t := a.ask(12, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{{Topic: new(a.name(name))}}}).(*kmsg.MetadataResponse).Topics[0]
			a.topics[t.TopicID], a.ids[name] = name, t.TopicID
			return t.ErrorCode == 0
		})
	}
	batch := batchtest.OfValues(a.t, recordbatch.FinishOptions{ProducerID: recordbatch.NoProducerID}, time.Now().UnixMilli(), strings.Split("0123456789", "")...)
	a.await(func() bool {
		req := &kmsg.ProduceRequest{Acks: -1, TimeoutMillis: 10_000, Topics: []kmsg.ProduceRequestTopic{{Topic: a.name("t"), Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}}}
		return a.ask(9, req).(*kmsg.ProduceResponse).Topics[0].Partitions[0].ErrorCode == 0
	})
}

func (m *shareMember) sendHeartbeat(epoch int32, topics ...string) (resp *kmsg.ShareGroupHeartbeatResponse, assigned []string) {
	req := &kmsg.ShareGroupHeartbeatRequest{GroupID: m.name(m.group), MemberID: m.id, MemberEpoch: epoch}
	for _, t := range topics {
		req.SubscribedTopicNames = append(req.SubscribedTopicNames, m.name(t))
	}
	if resp = m.ask(1, req).(*kmsg.ShareGroupHeartbeatResponse); resp.ErrorCode == 0 {
		m.epoch = resp.MemberEpoch
	}
	if resp.Assignment != nil {
		for _, t := range resp.Assignment.TopicPartitions {
			assigned = append(assigned, fmt.Sprint(m.topics[t.TopicID], slices.Sorted(slices.Values(t.Partitions))))
		}
	}
	return resp, assigned
}

// enter joins the group and waits for all partitions of t.
func (m *shareMember) enter() {
	m.await(func() bool {
		resp, assigned := m.sendHeartbeat(m.epoch, "t")
		all := slices.Equal(assigned, []string{"t[0 1]"})
		if all {
			m.say("%q joins %q -> %v, interval %d", m.id, m.group, assigned, resp.HeartbeatIntervalMillis)
		}
		return all
	})
}

func (m *shareMember) heartbeat(what string, epoch int32, topics ...string) {
	resp, assigned := m.sendHeartbeat(epoch, topics...)
	m.say("heartbeat %q by %q %s %v -> %s %v", m.group, m.id, what, topics, errorName(resp.ErrorCode), assigned)
}

// advance follows the session's epoch.
func (m *shareMember) advance(sent int32, code int16) {
	if code == 0 {
		m.session = sent + 1
	}
}

func (m *shareMember) fetchRequest(records int32, parts ...sharePart) *kmsg.ShareFetchRequest {
	req := &kmsg.ShareFetchRequest{GroupID: new(m.name(m.group)), MemberID: &m.id, ShareSessionEpoch: m.session,
		MaxBytes: 1 << 20, MaxRecords: records, BatchSize: records, ShareAcquireMode: 1}
	for _, p := range parts {
		req.Topics = append(req.Topics, kmsg.ShareFetchRequestTopic{TopicID: m.ids[p.topic],
			Partitions: []kmsg.ShareFetchRequestTopicPartition{{Partition: p.partition, AcknowledgementBatches: p.acks}}})
	}
	return req
}

func (m *shareMember) sendFetch(version int16, req *kmsg.ShareFetchRequest) string {
	resp := m.ask(version, req).(*kmsg.ShareFetchResponse)
	m.advance(req.ShareSessionEpoch, resp.ErrorCode)
	var got []string
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			s := fmt.Sprintf("%s-%d %s/%s", m.topics[t.TopicID], p.Partition, errorName(p.ErrorCode), errorName(p.AcknowledgeErrorCode))
			for _, r := range p.AcquiredRecords {
				for offset := r.FirstOffset; offset <= r.LastOffset; offset++ {
					s += fmt.Sprintf(" %d#%d", offset, r.DeliveryCount)
				}
			}
			got = append(got, s)
		}
	}
	slices.Sort(got)
	return fmt.Sprintf("%s lock %d %v", errorName(resp.ErrorCode), resp.AcquisitionLockTimeoutMillis, got)
}

// take fetches until it has acquired records of t-0.
func (m *shareMember) take(version int16, records int32) {
	m.await(func() bool {
		req := m.fetchRequest(records, t0())
		req.MaxWaitMillis = 500
		got := m.sendFetch(version, req)
		if strings.Contains(got, "#") {
			m.say("%q takes/%d %d -> %s", m.id, version, records, got)
		}
		return strings.Contains(got, "#")
	})
}

func forOne(r *kmsg.ShareFetchRequest) { r.MaxRecords, r.BatchSize = 1, 1 }

// fetchWith sends a ShareFetch that acquires nothing, unless change says so.
func (m *shareMember) fetchWith(what string, change func(*kmsg.ShareFetchRequest), parts ...sharePart) {
	req := m.fetchRequest(0, parts...)
	if change != nil {
		change(req)
	}
	m.say("%q fetches %v %s -> %s", m.id, parts, what, m.sendFetch(2, req))
}

func (m *shareMember) acknowledgeWith(what string, change func(*kmsg.ShareAcknowledgeRequest), parts ...sharePart) {
	req := &kmsg.ShareAcknowledgeRequest{Version: 2, GroupID: new(m.name(m.group)), MemberID: &m.id, ShareSessionEpoch: m.session}
	for _, p := range parts {
		o := kmsg.ShareAcknowledgeRequestTopicPartition{Partition: p.partition}
		for _, b := range p.acks {
			o.AcknowledgementBatches = append(o.AcknowledgementBatches, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch(b))
		}
		req.Topics = append(req.Topics, kmsg.ShareAcknowledgeRequestTopic{TopicID: m.ids[p.topic], Partitions: []kmsg.ShareAcknowledgeRequestTopicPartition{o}})
	}
	if change != nil {
		change(req)
	}
	resp := m.ask(req.Version, req).(*kmsg.ShareAcknowledgeResponse)
	m.advance(req.ShareSessionEpoch, resp.ErrorCode)
	var got []string
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			got = append(got, fmt.Sprintf("%s-%d %s", m.topics[t.TopicID], p.Partition, errorName(p.ErrorCode)))
		}
	}
	slices.Sort(got)
	m.say("%q acknowledges %v %s -> %s lock %d %v", m.id, parts, what, errorName(resp.ErrorCode), resp.AcquisitionLockTimeoutMillis, got)
}

func (m *shareMember) acknowledge(parts ...sharePart) { m.acknowledgeWith("", nil, parts...) }

func (a *shareClient) describeShare(group string) {
	g := a.ask(1, &kmsg.ShareGroupDescribeRequest{GroupIDs: []string{a.name(group)}}).(*kmsg.ShareGroupDescribeResponse).Groups[0]
	var members []string
	for _, m := range g.Members {
		members = append(members, fmt.Sprint(m.MemberID, m.SubscribedTopicNames))
	}
	slices.Sort(members)
	a.say("describe share %q -> %s %q assignor %q %v", group, errorName(g.ErrorCode), g.GroupState, g.Assignor, members)
}

// offsets describes partitions, or all if there are none.
func (a *shareClient) offsets(group string, parts ...sharePart) {
	of := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: a.name(group)}
	for _, p := range parts {
		of.Topics = append(of.Topics, kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: a.name(p.topic), Partitions: []int32{p.partition}})
	}
	g := a.ask(1, &kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{of}}).(*kmsg.DescribeShareGroupOffsetsResponse).Groups[0]
	var got []string
	for _, t := range g.Topics {
		for _, p := range t.Partitions {
			got = append(got, fmt.Sprintf("%s-%d start %d epoch %d lag %d %s", t.Topic, p.Partition, p.StartOffset, p.LeaderEpoch, p.Lag, errorName(p.ErrorCode)))
		}
	}
	slices.Sort(got)
	a.say("offsets %q %v -> %s %v", group, parts, errorName(g.ErrorCode), got)
}

func (a *shareClient) reset(group, topic string, partition int32, offset int64) {
	resp := a.ask(0, &kmsg.AlterShareGroupOffsetsRequest{GroupID: a.name(group), Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: a.name(topic),
		Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: partition, StartOffset: offset}}}}}).(*kmsg.AlterShareGroupOffsetsResponse)
	var got []string
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			got = append(got, errorName(p.ErrorCode))
		}
	}
	a.say("reset %q %s-%d to %d -> %s %v", group, topic, partition, offset, errorName(resp.ErrorCode), got)
}

func (a *shareClient) deleteOffsets(group, topic string) {
	resp := a.ask(0, &kmsg.DeleteShareGroupOffsetsRequest{GroupID: a.name(group),
		Topics: []kmsg.DeleteShareGroupOffsetsRequestTopic{{Topic: a.name(topic)}}}).(*kmsg.DeleteShareGroupOffsetsResponse)
	var got []string
	for _, t := range resp.Topics {
		got = append(got, errorName(t.ErrorCode))
	}
	a.say("delete offsets %q %s -> %s %v", group, topic, errorName(resp.ErrorCode), got)
}

func (a *shareClient) run() {
	if *kafkaAddr == "" { // Kafka's defaults, which a new queue does not have
		for _, group := range []string{"g", "strict"} {
			require.Zero(a.t, a.setConfig(group, "leat.share.backoff.ms", "0"))
			require.Zero(a.t, a.setConfig(group, "errors.deadletterqueue.topic.name", ""))
		}
	}
	a.configure("g", "share.auto.offset.reset", "earliest")
	a.configure("strict", "share.auto.offset.reset", "earliest")
	a.configure("strict", "share.renew.acknowledge.enable", "false")
	a.configure("strict", "share.record.lock.duration.ms", "20000")
	a.configure("strict", "share.delivery.count.limit", "2")
	a.configure("strict", "share.heartbeat.interval.ms", "7000")
	a.configure("strict", "share.heartbeat.interval.ms", "50000")
	a.configure("strict", "share.session.timeout.ms", "10")
	a.configure("strict", "share.session.timeout.ms", "50000")
	a.prepare()
	a.prepareTopics()
	m := a.member("g", "m")
	a.runMembership(m)
	a.runSessions(m)
	a.runAcknowledgements(m)
	a.runSettings()
	a.runAdmin(m)
}

func (a *shareClient) runMembership(m *shareMember) {
	a.say("\n# Membership")
	a.describeShare("g")
	m.heartbeat("before joining", 1)
	m.heartbeat("joining", 0)
	a.member("", "m").heartbeat("joining", 0, "t")
	a.member("g", "").heartbeat("joining", 0, "t")
	a.member("g", strings.Repeat("x", 37)).heartbeat("joining", 0, "t")
	m.enter()
	m.heartbeat("in its epoch", m.epoch)
	m.heartbeat("in its epoch", m.epoch, "t")
	m.heartbeat("in a later epoch", m.epoch+1)
	m.heartbeat("in epoch -2", -2)
	m.heartbeat("joining again", 0, "t")
	a.member("g", "other").heartbeat("before joining", 1)
	a.member("g", "other").heartbeat("leaving", -1)
	a.describeShare("g")

	a.say("\n# Groups of other types")
	a.describe("g")
	a.beat("g", "c", "-", 0, "t")
	a.commit(9, "g", "", -1, 5)
	a.fetch(9, "g", "-", -1, "t")
	a.forget("g", "t", 0)
	a.commit(9, "plain", "", -1, 5)
	a.member("plain", "m").heartbeat("joining", 0, "t")
	a.describeShare("plain")
	a.offsets("plain")
	a.reset("plain", "t", 0, 0)
	a.deleteOffsets("plain", "t")
	a.list(nil, []string{"share"})
}

func (a *shareClient) runSessions(m *shareMember) {
	inEpoch := func(epoch int32) func(*kmsg.ShareFetchRequest) {
		return func(r *kmsg.ShareFetchRequest) { r.ShareSessionEpoch = epoch }
	}
	ackInEpoch := func(epoch int32) func(*kmsg.ShareAcknowledgeRequest) {
		return func(r *kmsg.ShareAcknowledgeRequest) { r.ShareSessionEpoch = epoch }
	}
	a.say("\n# Sessions")
	for _, epoch := range []int32{1, -1, -2} {
		m.fetchWith(fmt.Sprint("in epoch ", epoch), inEpoch(epoch), t0())
		m.acknowledgeWith(fmt.Sprint("in epoch ", epoch), ackInEpoch(epoch), t0(ack(0, 0, 1)))
	}
	m.acknowledgeWith("in epoch 0", nil, t0(ack(0, 0, 1)))
	m.fetchWith("in epoch 0", nil, t0(ack(0, 0, 1)))
	m.fetchWith("without a group", func(r *kmsg.ShareFetchRequest) { r.GroupID = nil }, t0())
	m.fetchWith("without a member", func(r *kmsg.ShareFetchRequest) { r.MemberID = new("") }, t0())
	m.fetchWith("with a long member ID", func(r *kmsg.ShareFetchRequest) { r.MemberID = new(strings.Repeat("x", 37)) }, t0())
	m.take(1, 10)
	m.fetchWith("in a later epoch", inEpoch(m.session+1))
	m.acknowledgeWith("in a later epoch", ackInEpoch(m.session+1), t0(ack(0, 0, 1)))
	m.fetchWith("for a record", forOne)
	m.session = 0
	m.fetchWith("in epoch 0 again", forOne, t0())
	m.acknowledge(t0(ack(0, 0, 1)))

	stray := a.member("g", "stray")
	stray.fetchWith("for a record", forOne, sharePart{topic: "t", partition: 7})
	stray.acknowledge(sharePart{"t", 7, []ackBatch{ack(0, 0, 1)}}, t0(ack(1, 1, 1)))
	stray.fetchWith("closing", inEpoch(-1))
	stray.fetchWith("closing", inEpoch(-1))
	a.member("g", "lost").fetchWith("for a record", forOne, sharePart{topic: "no"})
}

func (a *shareClient) runAcknowledgements(m *shareMember) {
	renew := func(r *kmsg.ShareAcknowledgeRequest) { r.IsRenewAck = true }
	a.say("\n# Invalid acknowledgements")
	for _, bad := range [][]ackBatch{
		{ack(2, 1, 1)}, {ack(3, 4, 1), ack(1, 2, 1)}, {ack(1, 3, 1), ack(2, 4, 1)}, {ack(1, 2)}, {ack(1, 3, 1, 1)},
		{ack(1, 1, 1), ack(2, 2, 5)}, {ack(1, 1, -1)}, {ack(1, 1, 4)}, {ack(1, 1, 1), ack(20, 20, 1)},
	} {
		m.acknowledge(t0(bad...))
	}
	m.fetchWith("", nil, t0(ack(2, 1, 1)))
	m.acknowledgeWith("in version 1", func(r *kmsg.ShareAcknowledgeRequest) { r.Version = 1 }, t0(ack(1, 1, 4)))
	m.fetchWith("renewing, with limits", func(r *kmsg.ShareFetchRequest) { r.IsRenewAck = true }, t0(ack(1, 1, 4)))
	m.session = 0
	m.fetchWith("in epoch 0 again", forOne, t0())

	a.say("\n# Acknowledgements")
	m.acknowledgeWith("renewing", renew, t0(ack(1, 2, 4)))
	m.fetchWith("renewing", func(r *kmsg.ShareFetchRequest) { r.IsRenewAck, r.MaxBytes = true, 0 }, t0(ack(1, 2, 4)))
	m.acknowledge(t0(ack(1, 5, 2, 1, 3, 0, 2)))
	m.acknowledge(t0(ack(2, 2, 1)))
	m.acknowledgeWith("again", nil, t0(ack(0, 0, 1)))
	m.acknowledge(t0(ack(6, 6, 1), ack(5, 5, 1)))
	m.acknowledge(t0(ack(5, 6, 1)))
	m.fetchWith("", nil, t0(ack(6, 6, 1)))
	m.fetchWith("", nil, t0(ack(6, 6, 1)))
	m.take(2, 10)
	m.acknowledgeWith("closing", func(r *kmsg.ShareAcknowledgeRequest) { r.ShareSessionEpoch = -1 }, t0(ack(1, 1, 1)))
	m.take(2, 10)
	m.fetchWith("closing", func(r *kmsg.ShareFetchRequest) { r.ShareSessionEpoch = -1 }, t0(ack(5, 5, 1), ack(7, 7, 1)))
}

func (a *shareClient) runSettings() {
	a.say("\n# Group configs")
	m := a.member("strict", "m")
	m.enter()
	m.take(2, 2)
	m.acknowledgeWith("renewing", func(r *kmsg.ShareAcknowledgeRequest) { r.IsRenewAck = true }, t0(ack(0, 0, 4)))
	m.acknowledge(t0(ack(0, 1, 2, 1)))
	m.take(2, 1)
	m.acknowledge(t0(ack(0, 0, 2)))
	m.take(2, 1)
}

func (a *shareClient) runAdmin(m *shareMember) {
	a.say("\n# Administration")
	a.offsets("g", t0())
	a.offsets("g", sharePart{topic: "u"})
	a.offsets("g", sharePart{topic: "no"})
	a.offsets("no")
	a.offsets("no", t0())
	a.reset("g", "t", 0, 3)
	a.deleteOffsets("g", "t")
	a.delete("g")
	m.heartbeat("leaving", -1)
	a.describeShare("g")
	a.reset("g", "t", 0, 3)
	a.reset("g", "t", 7, 3)
	a.reset("g", "no", 0, 3)
	a.offsets("g", t0())
	a.deleteOffsets("g", "u")
	a.deleteOffsets("g", "no")
	a.deleteOffsets("no", "t")
	a.deleteOffsets("g", "t")
	a.offsets("g")
	a.delete("g")
	a.describeShare("g")
	a.reset("new", "t", 0, 4)
	a.describeShare("new")
	a.offsets("new")
	m = a.member("new", "m")
	m.enter()
	m.take(2, 2)
}
