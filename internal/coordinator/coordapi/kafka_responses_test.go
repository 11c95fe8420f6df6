package coordapi_test

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/leattest"
)

var kafkaAddr = flag.String("leat.kafka", "", "host:port of an Apache Kafka broker whose responses TestGroupResponsesMatchKafka records")

const groupResponsesFile = "testdata/kafka-answers.txt"

// TestGroupResponsesMatchKafka sends group requests for every kind and state of group, and compares
// the responses with those of Apache Kafka 4.3.1.
func TestGroupResponsesMatchKafka(t *testing.T) {
	checkResponses(t, groupResponsesFile, groupResponseOverrides, (*groupClient).run)
}

// checkResponses compares the requests and responses of run with a golden file. others overrides
// individual lines of the file.
func checkResponses(t *testing.T, file string, others map[string]string, run func(*groupClient)) {
	addr := *kafkaAddr
	if addr == "" {
		log := leattest.New(t, leattest.WithConfig(func(c *leat.Config) {
			c.Groups = leat.GroupsConfig{OffsetsPartitions: 3, InitialRebalanceDelay: -1}
		}))
		addr = leattest.ServeKafka(t, log)
	}
	a := &groupClient{t: t, c: kafkatest.Dial(t, addr), mark: fmt.Sprintf("%x", time.Now().UnixNano())}
	run(a)
	if *kafkaAddr != "" {
		require.NoError(t, os.WriteFile(file, []byte(a.out.String()), 0o644))
		return
	}
	want, err := os.ReadFile(file)
	require.NoError(t, err)
	got := strings.Split(a.out.String(), "\n")
	for i, line := range strings.Split(string(want), "\n") {
		if ours, ok := others[line]; ok {
			line = ours
		}
		assert.Equal(t, line, got[i], "line %d of %s", i+1, file)
	}
}

// groupResponseOverrides are the responses that differ from Apache Kafka's. Kafka tells a member of
// a deleted group that the group does not exist, which clients treat as fatal. leat reports an
// unknown member, so that they rejoin.
var groupResponseOverrides = map[string]string{
	`fetch/9 "no" by "m" in e+1 of [t] -> ok [t-0=-1/-1/""/ok]`:   `fetch/9 "no" by "m" in e+1 of [t] -> UNKNOWN_MEMBER_ID []`,
	`commit/8 "no" by "m" in e+1 of t-0: 5 -> ILLEGAL_GENERATION`: `commit/8 "no" by "m" in e+1 of t-0: 5 -> UNKNOWN_MEMBER_ID`,
	`commit/9 "no" by "m" in e+1 of t-0: 5 -> GROUP_ID_NOT_FOUND`: `commit/9 "no" by "m" in e+1 of t-0: 5 -> UNKNOWN_MEMBER_ID`,
	`beat "no" by "m" instance - in 1 -> GROUP_ID_NOT_FOUND`:      `beat "no" by "m" instance - in 1 -> UNKNOWN_MEMBER_ID`,
}

// groupClient sends requests and records the responses.
type groupClient struct {
	t     *testing.T
	c     *kafkatest.Conn
	mark  string            // prefix of group and topic names, in requests only
	named map[string]string // id chosen by the coordinator -> recorded name
	epoch int32             // a member's epoch; other epochs are recorded relative to it
	out   strings.Builder
}

func (a *groupClient) say(format string, args ...any) {
	line := strings.ReplaceAll(fmt.Sprintf(format, args...), a.mark, "")
	for id, name := range a.named {
		line = strings.ReplaceAll(line, id, name)
	}
	fmt.Fprintln(&a.out, line)
}

func (a *groupClient) in(epoch int32) string {
	if epoch <= 0 {
		return fmt.Sprint(epoch)
	}
	return fmt.Sprintf("e%+d", epoch-a.epoch)
}

func (a *groupClient) name(s string) string {
	if s == "" {
		return ""
	}
	return a.mark + s
}

func errorName(code int16) string {
	if err := kerr.TypedErrorForCode(code); err != nil {
		return err.Message
	}
	return "ok"
}

func orNull(s string) *string {
	if s == "-" {
		return nil
	}
	return &s
}

func (a *groupClient) ask(version int16, req kmsg.Request) kmsg.Response {
	a.t.Helper()
	req.SetVersion(version)
	return a.c.RoundTrip(req)
}

// commit commits an offset for partition 0 of t.
func (a *groupClient) commit(version int16, group, member string, epoch int32, offset int64) {
	a.commitOf(version, group, member, epoch, "t", 0, offset, "")
}

func (a *groupClient) commitOf(version int16, group, member string, epoch int32, topic string, partition int32, offset int64, metadata string) {
	p := kmsg.NewOffsetCommitRequestTopicPartition()
	p.Partition, p.Offset, p.Metadata = partition, offset, &metadata
	ot := kmsg.NewOffsetCommitRequestTopic()
	ot.Topic, ot.Partitions = a.name(topic), []kmsg.OffsetCommitRequestTopicPartition{p}
	req := kmsg.NewPtrOffsetCommitRequest()
	req.Group, req.MemberID, req.Generation, req.Topics = a.name(group), member, epoch, []kmsg.OffsetCommitRequestTopic{ot}
	resp := a.ask(version, req).(*kmsg.OffsetCommitResponse)
	a.say("commit/%d %q by %q in %s of %s-%d: %d -> %s", version, group, member, a.in(epoch), topic, partition, offset, errorName(resp.Topics[0].Partitions[0].ErrorCode))
}

// fetch fetches committed offsets, for all topics if none is given.
func (a *groupClient) fetch(version int16, group, member string, epoch int32, topics ...string) {
	var got []string
	code := int16(0)
	add := func(topic string, p int32, offset int64, epoch int32, metadata *string, code int16) {
		got = append(got, fmt.Sprintf("%s-%d=%d/%d/%q/%s", topic, p, offset, epoch, *metadata, errorName(code)))
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	if version < 8 {
		req.Group = a.name(group)
		for _, topic := range topics {
			req.Topics = append(req.Topics, kmsg.OffsetFetchRequestTopic{Topic: a.name(topic), Partitions: []int32{0}})
		}
		resp := a.ask(version, req).(*kmsg.OffsetFetchResponse)
		code = resp.ErrorCode
		for _, ot := range resp.Topics {
			for _, p := range ot.Partitions {
				add(ot.Topic, p.Partition, p.Offset, p.LeaderEpoch, p.Metadata, p.ErrorCode)
			}
		}
	} else {
		g := kmsg.NewOffsetFetchRequestGroup()
		g.Group, g.MemberID, g.MemberEpoch = a.name(group), orNull(member), epoch
		for _, topic := range topics {
			g.Topics = append(g.Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: a.name(topic), Partitions: []int32{0}})
		}
		req.Groups = append(req.Groups, g)
		resp := a.ask(version, req).(*kmsg.OffsetFetchResponse).Groups[0]
		code = resp.ErrorCode
		for _, ot := range resp.Topics {
			for _, p := range ot.Partitions {
				add(ot.Topic, p.Partition, p.Offset, p.LeaderEpoch, p.Metadata, p.ErrorCode)
			}
		}
	}
	slices.Sort(got)
	a.say("fetch/%d %q by %q in %s of %v -> %s %v", version, group, member, a.in(epoch), topics, errorName(code), got)
}

func (a *groupClient) forget(group, topic string, partition int32) {
	req := kmsg.NewPtrOffsetDeleteRequest()
	req.Group = a.name(group)
	req.Topics = []kmsg.OffsetDeleteRequestTopic{{Topic: a.name(topic), Partitions: []kmsg.OffsetDeleteRequestTopicPartition{{Partition: partition}}}}
	resp := a.ask(0, req).(*kmsg.OffsetDeleteResponse)
	var got []string
	for _, ot := range resp.Topics {
		for _, p := range ot.Partitions {
			got = append(got, errorName(p.ErrorCode))
		}
	}
	a.say("forget %q %s-%d -> %s %v", group, topic, partition, errorName(resp.ErrorCode), got)
}

func (a *groupClient) delete(group string) {
	req := kmsg.NewPtrDeleteGroupsRequest()
	req.Groups = []string{a.name(group)}
	resp := a.ask(2, req).(*kmsg.DeleteGroupsResponse)
	a.say("delete %q -> %s", group, errorName(resp.Groups[0].ErrorCode))
}

// describe describes the group through both APIs and looks it up in ListGroups.
func (a *groupClient) describe(group string) {
	for _, version := range []int16{5, 6} {
		req := kmsg.NewPtrDescribeGroupsRequest()
		req.Groups = []string{a.name(group)}
		g := a.ask(version, req).(*kmsg.DescribeGroupsResponse).Groups[0]
		a.say("describe/%d %q -> %s %q type %q protocol %q, %d members", version, group, errorName(g.ErrorCode), g.State, g.ProtocolType, g.Protocol, len(g.Members))
	}
	req := kmsg.NewPtrConsumerGroupDescribeRequest()
	req.Groups = []string{a.name(group)}
	g := a.ask(0, req).(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
	a.say("describe consumers %q -> %s %q assignor %q, %d members", group, errorName(g.ErrorCode), g.State, g.AssignorName, len(g.Members))
	a.list(nil, nil)
}

func (a *groupClient) list(states, types []string) {
	req := kmsg.NewPtrListGroupsRequest()
	req.StatesFilter, req.TypesFilter = states, types
	resp := a.ask(5, req).(*kmsg.ListGroupsResponse)
	var got []string
	for _, g := range resp.Groups {
		if strings.HasPrefix(g.Group, a.mark) || g.Group == "" {
			got = append(got, fmt.Sprintf("%q/%s/%s/%q", strings.TrimPrefix(g.Group, a.mark), g.GroupState, g.GroupType, g.ProtocolType))
		}
	}
	slices.Sort(got)
	a.say("list %v %v -> %s %v", states, types, errorName(resp.ErrorCode), got)
}

// leave removes a member. With an instance id it acts as an administrator.
func (a *groupClient) leave(version int16, group, member, instance string) {
	req := kmsg.NewPtrLeaveGroupRequest()
	req.Group, req.MemberID = a.name(group), member
	m := kmsg.NewLeaveGroupRequestMember()
	m.MemberID, m.InstanceID = member, orNull(instance)
	req.Members = []kmsg.LeaveGroupRequestMember{m}
	resp := a.ask(version, req).(*kmsg.LeaveGroupResponse)
	var got []string
	for _, r := range resp.Members {
		named := "-"
		if r.InstanceID != nil {
			named = *r.InstanceID
		}
		got = append(got, fmt.Sprintf("%q/%s/%s", r.MemberID, named, errorName(r.ErrorCode)))
	}
	a.say("leave/%d %q %q instance %s -> %s %v", version, group, member, instance, errorName(resp.ErrorCode), got)
}

// join creates a classic group with one member that subscribes to topic, and returns the member id.
func (a *groupClient) join(group, topic, instance string) (member string, generation int32) {
	return a.joinAs("consumer", group, topic, instance)
}

func (a *groupClient) joinAs(kind, group, topic, instance string) (member string, generation int32) {
	meta := kmsg.NewConsumerMemberMetadata()
	meta.Topics = []string{a.name(topic)}
	req := kmsg.NewPtrJoinGroupRequest()
	req.Group, req.ProtocolType, req.SessionTimeoutMillis, req.RebalanceTimeoutMillis = a.name(group), kind, 30_000, 30_000
	req.InstanceID = orNull(instance)
	req.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: meta.AppendTo(nil)}}
	resp := a.ask(5, req).(*kmsg.JoinGroupResponse)
	if resp.ErrorCode == kerr.MemberIDRequired.Code {
		req.MemberID = resp.MemberID
		resp = a.ask(5, req).(*kmsg.JoinGroupResponse)
	}
	if resp.MemberID != "" {
		a.call(resp.MemberID, "member")
	}
	a.say("join %q as %s, instance %s -> %s", group, kind, instance, errorName(resp.ErrorCode))
	return resp.MemberID, resp.Generation
}

func (a *groupClient) sync(group, member string, generation int32) {
	req := kmsg.NewPtrSyncGroupRequest()
	req.Group, req.MemberID, req.Generation = a.name(group), member, generation
	as := kmsg.NewConsumerMemberAssignment()
	req.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{MemberID: member, MemberAssignment: as.AppendTo(nil)}}
	a.say("sync %q -> %s", group, errorName(a.ask(3, req).(*kmsg.SyncGroupResponse).ErrorCode))
}

func (a *groupClient) call(id, name string) {
	if a.named == nil {
		a.named = make(map[string]string)
	}
	a.named[id] = name
}

// beat sends a KIP-848 heartbeat and returns the member epoch.
func (a *groupClient) beat(group, member, instance string, epoch int32, topics ...string) int32 {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch, req.InstanceID = a.name(group), member, epoch, orNull(instance)
	if epoch == 0 {
		req.RebalanceTimeoutMillis, req.Topics = 30_000, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		for _, topic := range topics {
			req.SubscribedTopicNames = append(req.SubscribedTopicNames, a.name(topic))
		}
	}
	resp := a.ask(0, req).(*kmsg.ConsumerGroupHeartbeatResponse)
	a.say("beat %q by %q instance %s in %d -> %s", group, member, instance, min(epoch, 1), errorName(resp.ErrorCode))
	return resp.MemberEpoch
}

func (a *groupClient) run() {
	a.prepare()

	a.say("\n# A group that there is not")
	a.fetch(1, "no", "-", -1, "t")
	a.fetch(5, "no", "-", -1, "t")
	a.fetch(5, "no", "-", -1)
	a.fetch(9, "no", "-", -1, "t")
	a.fetch(9, "no", "m", 1, "t")
	a.commit(8, "no", "m", 1, 5)
	a.commit(9, "no", "m", 1, 5)
	a.forget("no", "t", 0)
	a.delete("no")
	a.leave(2, "no", "m", "-")
	a.leave(5, "no", "m", "-")
	a.leave(5, "no", "", "i")
	a.sync("no", "m", 1)
	a.beat("no", "m", "-", 1)
	a.describe("no")

	a.say("\n# A group of offsets alone")
	a.commit(8, "simple", "", -1, 5)
	a.commit(8, "simple", "m", -1, 6)
	a.commit(9, "simple", "m", -1, 7)
	a.commit(9, "simple", "m", 0, 8)
	a.commit(8, "simple", "m", 0, 8)
	a.commit(2, "simple", "", -1, 9)
	a.fetch(9, "simple", "-", -1, "t")
	a.fetch(9, "simple", "m", 3, "t")
	a.commit(8, "simple", "", -1, -1)
	a.fetch(5, "simple", "-", -1, "t")
	a.fetch(5, "simple", "-", -1)
	a.commit(8, "simple", "", -1, -2)
	a.commit(8, "simple", "", -1, -1001)
	a.fetch(9, "simple", "-", -1)
	a.commitOf(8, "simple", "", -1, "t", 7, 1, "")
	a.commitOf(8, "simple", "", -1, "t", -1, 1, "")
	a.commitOf(8, "simple", "", -1, "none", 0, 1, "")
	a.commitOf(8, "simple", "", -1, "t", 0, 1, strings.Repeat("x", 4097))
	a.fetch(9, "simple", "-", -1, "none", "t", "u")
	a.describe("simple")
	a.leave(5, "simple", "m", "-")
	a.forget("simple", "u", 0)
	a.forget("simple", "t", 7)
	a.forget("simple", "none", 0)
	a.forget("simple", "t", 0)
	a.describe("simple")
	a.forget("simple", "t", 0)
	a.fetch(9, "simple", "-", -1)
	a.delete("simple")
	a.describe("simple")

	a.say("\n# A member id, and no group yet")
	a.commit(9, "assigned", "m", -1, 7)
	a.fetch(9, "assigned", "-", -1, "t")
	a.delete("assigned")

	a.say("\n# The empty group id")
	a.fetch(5, "", "-", -1, "t")
	a.commit(8, "", "", -1, 5)
	a.fetch(1, "", "-", -1, "t")
	a.fetch(9, "", "-", -1, "t")
	a.describe("")
	a.forget("", "t", 0)
	a.join("", "t", "-")
	a.sync("", "m", 1)
	a.leave(5, "", "m", "-")
	a.beat("", "m", "-", 0, "t")
	a.delete("")
	a.delete("")

	a.say("\n# A classic group")
	m, generation := a.join("classic", "t", "-")
	a.epoch = generation
	a.commit(8, "classic", m, generation, 5)
	a.describe("classic")
	a.sync("classic", m, generation)
	a.commit(8, "classic", m, generation, 5)
	a.commit(9, "classic", m, generation+1, 6)
	a.commit(9, "classic", m, -1, 6)
	a.commit(9, "classic", "", -1, 6)
	a.commit(9, "classic", "other", generation, 6)
	a.commit(9, "classic", m, generation, -1)
	a.commitOf(9, "classic", m, generation, "u", 0, 5, "")
	a.fetch(9, "classic", "other", 7, "t")
	a.describe("classic")
	a.forget("classic", "t", 0)
	a.forget("classic", "u", 0)
	a.forget("classic", "none", 0)
	a.delete("classic")
	a.leave(5, "classic", "other", "-")
	a.leave(5, "classic", "", "i")
	a.leave(5, "classic", m, "i")
	a.leave(2, "classic", m, "-")
	a.describe("classic")
	a.commit(9, "classic", m, generation, 6)
	a.commit(9, "classic", m, -1, 6)
	a.commit(9, "classic", "", -1, 6)
	a.forget("classic", "t", 0)
	a.describe("classic")
	a.delete("classic")
	m, generation = a.join("static", "t", "i")
	a.sync("static", m, generation)
	a.leave(5, "static", "other", "i")
	a.leave(5, "static", "", "i")
	a.leave(5, "static", "", "i")

	a.say("\n# A group of KIP-848")
	epoch := a.beat("new", "m", "-", 0, "t")
	a.epoch = epoch
	a.commit(8, "new", "m", epoch, 5)
	a.commit(9, "new", "m", epoch, 5)
	a.commit(9, "new", "m", epoch+1, 6)
	a.commit(9, "new", "m", -1, 6)
	a.commit(9, "new", "", -1, 6)
	a.commit(8, "new", "", -1, 6)
	a.commit(9, "new", "other", epoch, 6)
	a.commit(9, "new", "m", epoch, -1)
	a.commitOf(9, "new", "m", epoch, "u", 0, 5, "")
	a.fetch(9, "new", "m", epoch, "t")
	a.fetch(9, "new", "m", epoch+1, "t")
	a.fetch(9, "new", "other", epoch, "t")
	a.fetch(9, "new", "-", -1, "t")
	a.fetch(5, "new", "-", -1, "t")
	a.describe("new")
	a.forget("new", "t", 0)
	a.forget("new", "u", 0)
	a.delete("new")
	a.leave(5, "new", "other", "-")
	a.leave(5, "new", "", "i")
	a.leave(5, "new", "m", "i")
	a.leave(5, "new", "m", "-")
	a.describe("new")
	a.commit(9, "new", "m", epoch, 6)
	a.commit(9, "new", "m", -1, 6)
	a.fetch(9, "new", "m", epoch, "t")
	a.forget("new", "t", 0)
	a.describe("new")
	a.beat("new", "s", "i", 0, "t")
	a.leave(5, "new", "other", "i")
	a.leave(5, "new", "", "i")
	a.leave(5, "new", "", "i")
	a.beat("new", "m2", "-", 0, "t")
	a.leave(2, "new", "m2", "-")
	a.describe("new")

	a.say("\n# Members that are no consumers")
	m, generation = a.joinAs("connect", "connect", "t", "-")
	a.sync("connect", m, generation)
	a.epoch = generation
	a.commit(9, "connect", m, generation, 5)
	a.forget("connect", "t", 0)
	a.joinAs("consumer", "connect", "t", "-")
	a.beat("connect", "m", "-", 0, "t")
	a.describe("connect")
	a.leave(5, "connect", m, "-")
	a.forget("connect", "t", 0)
	a.delete("connect")

	a.say("\n# Groups that have members of both protocols")
	a.beat("both", "m", "-", 0, "t")
	a.joinAs("connect", "both", "t", "-")
	m, generation = a.join("both", "t", "i")
	a.sync("both", m, generation)
	a.epoch = generation
	a.commit(8, "both", m, generation, 5)
	a.commit(8, "both", m, generation+7, 5)
	a.commit(8, "both", "m", generation, 5)
	a.leave(5, "both", "", "i")
	a.leave(5, "both", "m", "-")
	a.describe("both")
	a.delete("both")

	a.say("\n# Filters")
	a.commit(8, "simple", "", -1, 5)
	a.list([]string{"Empty"}, nil)
	a.list([]string{"empty"}, nil)
	a.list([]string{"Stable"}, nil)
	a.list([]string{"Bad"}, nil)
	a.list(nil, []string{"consumer"})
	a.list(nil, []string{"Classic"})
	a.list(nil, []string{"share"})
	a.list(nil, []string{"bad"})
	a.delete("new")
	a.delete("simple")
	a.delete("static")
	a.list(nil, nil)
}

// prepare creates the topics t and u, and waits for the coordinator.
func (a *groupClient) prepare() {
	create := kmsg.NewPtrCreateTopicsRequest()
	create.TimeoutMillis = 10_000
	for _, name := range []string{"t", "u"} {
		ct := kmsg.NewCreateTopicsRequestTopic()
		ct.Topic, ct.NumPartitions, ct.ReplicationFactor = a.name(name), 2, 1
		create.Topics = append(create.Topics, ct)
	}
	for _, r := range a.ask(5, create).(*kmsg.CreateTopicsResponse).Topics {
		require.Zero(a.t, r.ErrorCode)
	}

	require.Eventually(a.t, func() bool { // the first request creates __consumer_offsets
		find := kmsg.NewPtrFindCoordinatorRequest()
		find.CoordinatorKey = "g"
		fetch := kmsg.NewPtrOffsetFetchRequest()
		fetch.Group = "g"
		return a.ask(3, find).(*kmsg.FindCoordinatorResponse).ErrorCode == 0 && a.ask(5, fetch).(*kmsg.OffsetFetchResponse).ErrorCode == 0
	}, 20*time.Second, 10*time.Millisecond)
}
