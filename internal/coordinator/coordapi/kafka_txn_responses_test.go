package coordapi_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// TestTxnOffsetCommitResponsesMatchKafka commits offsets in transactions with each request version,
// and compares the responses with those of Apache Kafka 4.3.1.
func TestTxnOffsetCommitResponsesMatchKafka(t *testing.T) {
	checkResponses(t, "testdata/kafka-transactions.txt", nil, func(a *groupClient) { (&producerClient{groupClient: a}).run() })
}

// producerClient is a groupClient that is also a transactional producer.
type producerClient struct {
	*groupClient
	id    int64
	epoch int16
}

// again retries a request while the previous transaction is still ending.
func (a *producerClient) again(ask func() (code int16)) (code int16) {
	require.Eventually(a.t, func() bool {
		code = ask()
		switch kerr.ErrorForCode(code) {
		case kerr.ConcurrentTransactions, kerr.CoordinatorNotAvailable, kerr.CoordinatorLoadInProgress, kerr.NotCoordinator:
			return false
		}
		return true
	}, 20*time.Second, time.Millisecond)
	return code
}

func (a *producerClient) init() {
	req := kmsg.NewPtrInitProducerIDRequest()
	id := a.name("x")
	req.TransactionalID, req.TransactionTimeoutMillis = &id, 60_000
	find := kmsg.NewPtrFindCoordinatorRequest() // the first request creates __transaction_state
	find.CoordinatorKey, find.CoordinatorType = id, 1
	a.again(func() int16 { return a.ask(3, find).(*kmsg.FindCoordinatorResponse).ErrorCode })
	code := a.again(func() int16 {
		resp := a.ask(4, req).(*kmsg.InitProducerIDResponse)
		a.id, a.epoch = resp.ProducerID, resp.ProducerEpoch
		return resp.ErrorCode
	})
	a.say("init -> %s", errorName(code))
}

func (a *producerClient) add(group string) {
	req := kmsg.NewPtrAddOffsetsToTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Group = a.name("x"), a.id, a.epoch, a.name(group)
	code := a.again(func() int16 { return a.ask(3, req).(*kmsg.AddOffsetsToTxnResponse).ErrorCode })
	a.say("add %q -> %s", group, errorName(code))
}

func (a *producerClient) end(commit bool) {
	req := kmsg.NewPtrEndTxnRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch, req.Commit = a.name("x"), a.id, a.epoch, commit
	code := a.again(func() int16 { return a.ask(3, req).(*kmsg.EndTxnResponse).ErrorCode })
	a.say("end %t -> %s", commit, errorName(code))
}

// offer commits an offset for partition 0 of t in the transaction.
func (a *producerClient) offer(version int16, group, member string, generation int32, offset int64) {
	a.offerOf(version, group, member, generation, "-", "t", 0, offset, "")
}

func (a *producerClient) offerOf(version int16, group, member string, generation int32, instance, topic string, partition int32, offset int64, metadata string) {
	p := kmsg.NewTxnOffsetCommitRequestTopicPartition()
	p.Partition, p.Offset, p.Metadata = partition, offset, &metadata
	ot := kmsg.NewTxnOffsetCommitRequestTopic()
	ot.Topic, ot.Partitions = a.name(topic), []kmsg.TxnOffsetCommitRequestTopicPartition{p}
	req := kmsg.NewPtrTxnOffsetCommitRequest()
	req.TransactionalID, req.ProducerID, req.ProducerEpoch = a.name("x"), a.id, a.epoch
	req.Group, req.MemberID, req.Generation, req.InstanceID = a.name(group), member, generation, orNull(instance)
	req.Topics = []kmsg.TxnOffsetCommitRequestTopic{ot}
	code := a.again(func() int16 {
		return a.ask(version, req).(*kmsg.TxnOffsetCommitResponse).Topics[0].Partitions[0].ErrorCode
	})
	a.say("offer/%d %q by %q instance %s in %s of %s-%d: %d -> %s", version, group, member, instance, a.in(generation), topic, partition, offset, errorName(code))
}

// committed fetches the offset with and without RequireStable. Kafka responds to EndTxn before all
// markers are written.
func (a *producerClient) committed(group string, settled bool) {
	for _, stable := range []bool{true, false} {
		req := kmsg.NewPtrOffsetFetchRequest()
		req.Group, req.RequireStable = a.name(group), stable
		req.Topics = []kmsg.OffsetFetchRequestTopic{{Topic: a.name("t"), Partitions: []int32{0}}}
		var p kmsg.OffsetFetchResponseTopicPartition
		require.Eventually(a.t, func() bool {
			p = a.ask(7, req).(*kmsg.OffsetFetchResponse).Topics[0].Partitions[0]
			return !settled || p.ErrorCode != kerr.UnstableOffsetCommit.Code
		}, 20*time.Second, time.Millisecond)
		a.say("committed %q stable %t -> %d %s", group, stable, p.Offset, errorName(p.ErrorCode))
	}
}

func (a *producerClient) run() {
	a.prepare()
	a.init()
	a.say("\n# A group of offsets alone")
	a.offer(3, "simple", "", -1, 1) // no transaction is open
	a.offer(4, "simple", "", -1, 1)
	a.add("simple")
	for version := range int16(5) {
		a.offer(version, "simple", "", -1, int64(version))
	}
	a.committed("simple", false)
	a.offer(3, "simple", "m", -1, 5)
	a.offer(3, "simple", "m", 0, 6)
	a.offer(3, "simple", "", 0, 6)
	a.offer(3, "simple", "m", 3, 6)
	a.offerOf(3, "simple", "", -1, "i", "t", 0, 7, "")
	a.offerOf(3, "simple", "", -1, "-", "t", 7, 7, "")
	a.offerOf(3, "simple", "", -1, "-", "none", 0, 7, "")
	a.offerOf(3, "simple", "", -1, "-", "t", 0, 7, strings.Repeat("x", 4097))
	a.end(true)
	a.committed("simple", true)

	a.say("\n# Others commit meanwhile")
	a.add("simple")
	a.offer(3, "simple", "", -1, 10)
	a.commit(8, "simple", "", -1, 11)
	a.committed("simple", false)
	a.end(true)
	a.committed("simple", true)
	a.add("simple")
	a.offer(3, "simple", "", -1, 12)
	a.end(false)
	a.committed("simple", true)

	a.say("\n# What is removed")
	a.add("simple")
	a.offer(3, "simple", "", -1, 13)
	a.forget("simple", "t", 0)
	a.committed("simple", false)
	a.offer(3, "simple", "", -1, 14)
	a.delete("simple")
	a.committed("simple", false)
	a.end(true)
	a.committed("simple", true)

	a.say("\n# A group that there is not")
	a.add("no")
	a.offer(3, "no", "m", 1, 1)
	a.offer(3, "no", "m", 0, 1)
	a.offer(3, "no", "m", -1, 1)
	a.offer(3, "", "", -1, 1)
	a.end(false)
	a.committed("no", true)

	a.say("\n# A classic group")
	m, generation := a.join("classic", "t", "-")
	a.groupClient.epoch = generation
	a.add("classic")
	a.offer(3, "classic", m, generation, 1)
	a.sync("classic", m, generation)
	a.offer(3, "classic", m, generation, 2)
	a.offer(3, "classic", m, generation+1, 3)
	a.offer(3, "classic", m, -1, 3)
	a.offer(3, "classic", "other", generation, 3)
	a.offer(3, "classic", "", generation, 3)
	a.offer(3, "classic", "", -1, 4)
	a.offer(0, "classic", "", -1, 5)
	a.offerOf(3, "classic", m, generation, "i", "t", 0, 6, "")
	a.end(true)
	a.committed("classic", true)

	a.say("\n# A group of KIP-848")
	epoch := a.beat("new", "m", "-", 0, "t")
	a.groupClient.epoch = epoch
	a.add("new")
	a.offer(3, "new", "m", epoch, 1)
	a.offer(3, "new", "m", epoch+1, 2)
	a.offer(3, "new", "m", -1, 2)
	a.offer(3, "new", "other", epoch, 2)
	a.offer(3, "new", "", epoch, 2)
	a.offer(3, "new", "", -1, 3)
	a.offer(0, "new", "", -1, 4)
	a.end(true)
	a.committed("new", true)

	a.say("\n# A newer producer")
	a.add("simple")
	a.offer(3, "simple", "", -1, 20)
	older := *a
	a.init()
	for version := int16(3); version <= 5; version++ {
		older.offer(version, "simple", "", -1, 21)
	}
	a.committed("simple", true)
	a.offer(5, "simple", "", -1, 22) // adds the group implicitly (KIP-890)
	a.committed("simple", false)
	a.end(true)
	a.committed("simple", true)
}
