package remote

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/faultnet"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/kafkatest"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/replication"
)

// broker is a Kafka connection to a machine with the topic "s".
type broker struct {
	*machine
	conn *kafkatest.Conn
}

// serve starts the machine, standalone or as the only node of a cluster.
func serve(m *machine, node bool) broker {
	m.config.Groups = leat.GroupsConfig{OffsetsPartitions: 1, InitialRebalanceDelay: -1}
	if node {
		m.asNode()
	}
	addr, dial := leattest.ServeKafkaInMemory(m.t, m.start().Log)
	conn, err := dial(m.t.Context(), "tcp", addr)
	require.NoError(m.t, err)
	return broker{m, kafkatest.Wrap(m.t, conn)}
}

// ask sends a request until the coordinator or leader is available.
func ask[R kmsg.Response](b broker, req kmsg.Request, code func(R) int16) (resp R, err error) {
	for range 50 {
		resp = b.conn.RoundTrip(req).(R)
		switch err = kerr.ErrorForCode(code(resp)); err {
		case kerr.CoordinatorLoadInProgress, kerr.CoordinatorNotAvailable, kerr.NotCoordinator, kerr.NotLeaderForPartition:
			time.Sleep(100 * time.Millisecond)
		default:
			return resp, err
		}
	}
	return resp, err
}

func (b broker) commit(group, member string, instance *string, epoch int32, offset int64) error {
	return fixture.OnlyError(ask(b, &kmsg.OffsetCommitRequest{Version: 9, Group: group, MemberID: member, InstanceID: instance, Generation: epoch,
		Topics: []kmsg.OffsetCommitRequestTopic{{Topic: "s", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset, LeaderEpoch: -1}}}}},
		func(r *kmsg.OffsetCommitResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }))
}

func (b broker) initProducer(id *string) *kmsg.InitProducerIDResponse {
	r, err := ask(b, &kmsg.InitProducerIDRequest{Version: 1, TransactionalID: id, TransactionTimeoutMillis: 60_000},
		func(r *kmsg.InitProducerIDResponse) int16 { return r.ErrorCode })
	require.NoError(b.t, err)
	return r
}

func (b broker) produce(producer int64, sequence int32) error {
	record, now := (&kmsg.Record{Length: 6}).AppendTo(nil), time.Now().UnixMilli()
	batch := (&kmsg.RecordBatch{Length: int32(49 + len(record)), Magic: 2, FirstTimestamp: now, MaxTimestamp: now, ProducerID: producer,
		FirstSequence: sequence, NumRecords: 1, Records: record}).AppendTo(nil)
	binary.BigEndian.PutUint32(batch[17:], crc32.Checksum(batch[21:], crc32.MakeTable(crc32.Castagnoli)))
	return fixture.OnlyError(ask(b, &kmsg.ProduceRequest{Version: 9, Acks: -1, TimeoutMillis: 5000,
		Topics: []kmsg.ProduceRequestTopic{{Topic: "s", Partitions: []kmsg.ProduceRequestTopicPartition{{Records: batch}}}}},
		func(r *kmsg.ProduceResponse) int16 { return r.Topics[0].Partitions[0].ErrorCode }))
}

func (b broker) leaderEpoch() int32 {
	r := b.conn.RoundTrip(&kmsg.MetadataRequest{Version: 9, Topics: []kmsg.MetadataRequestTopic{{Topic: new("s")}}})
	return r.(*kmsg.MetadataResponse).Topics[0].Partitions[0].LeaderEpoch
}

func (b broker) fetch(session, sessionEpoch, leaderEpoch int32) (*kmsg.FetchResponse, error) {
	return ask(b, &kmsg.FetchRequest{Version: 11, ReplicaID: -1, MaxBytes: 1 << 20, SessionID: session, SessionEpoch: sessionEpoch,
		Topics: []kmsg.FetchRequestTopic{{Topic: "s", Partitions: []kmsg.FetchRequestTopicPartition{{CurrentLeaderEpoch: leaderEpoch, PartitionMaxBytes: 1 << 20}}}}},
		func(r *kmsg.FetchResponse) int16 {
			if len(r.Topics) == 0 {
				return r.ErrorCode
			}
			return r.Topics[0].Partitions[0].ErrorCode
		})
}

// survivor is a client. work sends its next request, which a restored Log must reject with fenced.
type survivor struct {
	name   string
	work   func(broker) error
	fenced error
}

// connectAll starts one client of each kind. The group members commit offset 1 now, and 2 as their work.
func connectAll(b broker) (all []survivor) {
	t := b.t
	member := func(group, id string, instance *string, epoch int32) {
		require.NoError(t, b.commit(group, id, instance, epoch, 1), group)
		all = append(all, survivor{group, func(b broker) error { return b.commit(group, id, instance, epoch, 2) }, kerr.UnknownMemberID})
	}
	for kind, instance := range map[string]*string{"dynamic": nil, "static": new("instance")} {
		join := &kmsg.JoinGroupRequest{Version: 5, Group: "classic-" + kind, InstanceID: instance, SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 1000,
			ProtocolType: "consumer", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"s"}}).AppendTo(nil)}}}
		if instance == nil {
			join.Version = 3 // needs no second request for a member id
		}
		joined, err := ask(b, join, func(r *kmsg.JoinGroupResponse) int16 { return r.ErrorCode })
		require.NoError(t, err)
		_, err = ask(b, &kmsg.SyncGroupRequest{Version: 3, Group: join.Group, InstanceID: instance, MemberID: joined.MemberID, Generation: joined.Generation},
			func(r *kmsg.SyncGroupResponse) int16 { return r.ErrorCode })
		require.NoError(t, err)
		member(join.Group, joined.MemberID, instance, joined.Generation)

		beat, err := ask(b, &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "consumer-" + kind, MemberID: "m", InstanceID: instance, RebalanceTimeoutMillis: 60_000,
			SubscribedTopicNames: []string{"s"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}, func(r *kmsg.ConsumerGroupHeartbeatResponse) int16 { return r.ErrorCode })
		require.NoError(t, err)
		member("consumer-"+kind, "m", instance, beat.MemberEpoch)
	}

	var shareEpoch, shareSession, sequence, sessionEpoch int32
	share := func(b broker) error {
		r, err := ask(b, &kmsg.ShareGroupHeartbeatRequest{Version: 1, GroupID: "share", MemberID: "m", MemberEpoch: shareEpoch, SubscribedTopicNames: []string{"s"}},
			func(r *kmsg.ShareGroupHeartbeatResponse) int16 { return r.ErrorCode })
		shareEpoch = max(shareEpoch, r.MemberEpoch)
		return err
	}
	idempotent, transactional, epoch := b.initProducer(nil), b.initProducer(new("txn")), b.leaderEpoch()
	session, err := b.fetch(0, 0, -1)
	require.NoError(t, err)
	others := []survivor{
		{"share member", share, kerr.UnknownMemberID},
		{"share session", func(b broker) error {
			shareSession++
			return fixture.OnlyError(ask(b, &kmsg.ShareFetchRequest{Version: 1, GroupID: new("share"), MemberID: new("m"), ShareSessionEpoch: shareSession - 1,
				MaxBytes: 1 << 20, MaxRecords: 1, BatchSize: 1}, func(r *kmsg.ShareFetchResponse) int16 { return r.ErrorCode }))
		}, kerr.ShareSessionNotFound},
		{"idempotent", func(b broker) error { sequence++; return b.produce(idempotent.ProducerID, sequence-1) }, kerr.OutOfOrderSequenceNumber},
		{"transactional", func(b broker) error {
			return fixture.OnlyError(ask(b, &kmsg.AddOffsetsToTxnRequest{Version: 3, TransactionalID: "txn", Group: "g", ProducerID: transactional.ProducerID,
				ProducerEpoch: transactional.ProducerEpoch}, func(r *kmsg.AddOffsetsToTxnResponse) int16 { return r.ErrorCode }))
		}, kerr.InvalidProducerIDMapping},
		{"consumer without a group", func(b broker) error { return fixture.OnlyError(b.fetch(0, -1, epoch)) }, kerr.FencedLeaderEpoch},
		{"fetch session", func(b broker) error {
			sessionEpoch++
			return fixture.OnlyError(b.fetch(session.SessionID, sessionEpoch, -1))
		}, kerr.FetchSessionIDNotFound},
	}
	for _, s := range others {
		require.NoError(t, s.work(b), s.name)
	}
	return append(all, others...)
}

// Each backup is restored twice, and the second restore must also fence the clients of the first.
func TestRestoreFencesSurvivingClients(t *testing.T) {
	t.Parallel()
	for _, row := range []struct {
		kind             string
		fromNode, toNode bool
	}{{kind: "open"}, {kind: "newest"}, {kind: "time"}, {kind: "checkpoint"}, {"checkpoint", false, true}, {"checkpoint", true, false}, {"checkpoint", true, true}} {
		t.Run(fmt.Sprintf("%+v", row), func(t *testing.T) {
			bubble(t, func(t *testing.T, bucket *leattest.Bucket) {
				source := newMachine(t, bucket, "a")
				if row.kind == "checkpoint" {
					source.config.Remote = nil
				}
				b := serve(source, row.fromNode)
				fill(t, b.Log, "s", 3, 10)
				clients, end := connectAll(b), endOf(t, b.Log, "s")
				var at time.Time
				if row.kind == "checkpoint" {
					require.NoError(t, b.Checkpoint(t.Context(), "copy"))
				} else if require.NoError(t, b.WaitBackup(t.Context())); row.kind == "time" {
					at = time.Now()
				}

				for round := range 2 {
					if at.IsZero() {
						b.bucket.SetFault(down)
					}
					time.Sleep(5 * time.Second)
					for _, c := range clients {
						require.NoError(t, c.work(b), c.name)
					}
					time.Sleep(5 * time.Second)
					epoch := b.leaderEpoch()
					if b.config.Remote == nil {
						b.stop()
					}
					b.kill()

					m := newMachine(t, bucket, "a")
					switch row.kind {
					case "checkpoint":
						require.NoError(t, fixture.OnlyError(vfs.Clone(source.disk.FS(), m.disk.FS(), "copy", dataDir)))
					case "newest", "time":
						require.NoError(t, m.restore(at))
					}
					if row.kind != "open" {
						m.config.Remote = nil
					}
					b = serve(m, row.toNode)
					m.bucket.SetFault(down)
					fill(t, b.Log, "s", 5, 10)
					for _, c := range clients {
						if c.name == "idempotent" && round > 0 { // as in Kafka, an unknown producer continues at any sequence
							require.NoError(t, c.work(b))
							require.Equal(t, end+6, endOf(t, b.Log, "s"))
							continue
						}
						assert.ErrorIs(t, c.work(b), c.fenced, "%s, restore %d", c.name, round)
					}
					for _, c := range clients[:4] {
						offsets, err := b.GroupOffsets(t.Context(), c.name)
						require.NoError(t, err)
						require.EqualValues(t, 1, offsets[leat.TopicPartition{Topic: "s"}].Offset, c.name)
					}
					r := b.conn.RoundTrip(&kmsg.OffsetForLeaderEpochRequest{Version: 4, ReplicaID: -1, Topics: []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: "s",
						Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: -1, LeaderEpoch: epoch}}}}})
					require.EqualValues(t, end, r.(*kmsg.OffsetForLeaderEpochResponse).Topics[0].Partitions[0].EndOffset, "a consumer finds the truncation")
					clients = connectAll(b)
				}
				if b.config.Remote == nil {
					b.stop()
				}
			})
		})
	}
}

// The clock stands still here, like one that is reset at each boot.
func TestRestoresOfOneBackupIssueDistinctProducerIDs(t *testing.T) {
	bubble(t, func(t *testing.T, bucket *leattest.Bucket) {
		newMachine(t, bucket, "a").start().write(1, 10)
		first := func() int64 {
			m := newMachine(t, bucket, "copy")
			m.remote.ReadOnly = true
			return serve(m, false).initProducer(nil).ProducerID
		}
		require.NotEqual(t, first(), first())
	})
}

// asNode makes the next start that of a cluster with one node.
func (m *machine) asNode() {
	testenv.NeedsCluster(m.t)
	const seed = "127.0.0.1:7001"
	seam.Of(&m.config).Network = faultnet.New(1).Node("127.0.0.1")
	m.config.Cluster = &replication.Config{NodeID: 1, RaftAddr: seed, ClientAddr: "127.0.0.1:9092", Seeds: map[uint64]string{1: seed}, ShardsPerFactor: 1, ReplicationFactor: 1}
}
