// Package coordinator implements the group coordinator. It manages consumer group membership,
// assigns partitions to members and stores committed offsets. A node coordinates the groups in the
// partitions of __consumer_offsets that it leads.
//
// # Concepts
//
// A [Coordinator] serves groups. Each group belongs to one partition of __consumer_offsets, its
// group partition (see [Coordinator.PartitionFor]). Members use the KIP-848 protocol, the classic
// protocol, or a mix. An empty group adopts the protocol of the next member to join, and keeps its
// offsets.
//
// In the KIP-848 protocol a member joins with its first [Coordinator.Heartbeat] and receives its
// assignment in heartbeat responses. The coordinator computes assignments, and members reconcile
// independently.
//
//   - The group epoch increases with every change that requires a new assignment: a member joins,
//     leaves or changes its subscription, or a topic gains partitions or is deleted.
//   - The target assignment is the desired assignment of all members. The assignment epoch is the
//     group epoch for which it was computed.
//   - The member epoch is the assignment epoch that a member has reached. Heartbeats and commits
//     with a different epoch are rejected. A commit may carry an earlier epoch if the member has
//     owned the partitions since then, because it may have been in flight when the epoch changed.
//   - A member may subscribe by regular expression ([HeartbeatRequest.TopicRegex]). The expression
//     is reevaluated whenever the group or the topics change.
//   - Reconciliation moves a member from its current assignment to its target. The member first
//     revokes partitions that move to other members, then receives those that are free. A partition
//     therefore never has more than one owner.
//
// In the classic protocol the whole group rebalances together, and one member, the leader, computes
// the assignment:
//
//   - A member joins with [Coordinator.JoinGroup], which waits for the other members. A new
//     generation then begins, with fixed members and a protocol that all of them support.
//   - The leader receives all members and their metadata, and submits the assignment with
//     [Coordinator.SyncGroup]. The other members get their assignments from the same call, which
//     waits for the leader.
//   - [Coordinator.ClassicHeartbeat] renews a member's session and tells it when to rejoin: when a
//     member joins, leaves ([Coordinator.LeaveGroup] or session expiry) or changes its
//     subscription.
//   - Requests with a different generation are rejected.
//   - A static member (group.instance.id) that restarts replaces its previous process, without a
//     rebalance if its subscription is unchanged.
//
// A group can have consumers of both protocols (KIP-848 online migration), which allows a rolling
// upgrade or downgrade:
//
//   - When a member joins a classic group with Heartbeat, the group is upgraded to KIP-848. Its
//     classic members stay and keep their last assignments. From then on their generation is their
//     member epoch.
//   - The coordinator computes their assignments, and they reconcile independently.
//     ClassicHeartbeat tells a member to rejoin for each reconciliation step, JoinGroup responds
//     immediately without a leader, and SyncGroup returns the assignment. By rejoining, a member
//     reports the partitions it still owns and acknowledges revoking the rest.
//   - When the last KIP-848 member leaves, the group is downgraded to the classic protocol, and the
//     remaining members rejoin for a new generation.
//   - Migration works only for consumers. Other protocol types and undecodable metadata are
//     rejected.
//
// In a share group (KIP-932) any number of members consume the same partition. An id belongs to a
// share group or to a consumer group, until that group is deleted. Share groups do not expire.
//
//   - Members send [Coordinator.ShareHeartbeat]. They do not reconcile. In-process workers call
//     [Coordinator.RegisterShareGroup] instead, and are not members.
//   - The group's progress is stored by the partition leaders, which the coordinator reaches through
//     [SharePartitions]. A partition is assigned once its leader has created the group's state.
//
// # Guarantees
//
// Responses report only durable state, except for a classic generation that is still forming (see
// below): a change is appended to the group partition and fsynced before it becomes visible.
// Requests to a group partition run serially, and those that arrive during an append share the next
// append. If an append fails, the in-memory state is discarded and reloaded from the log, which is
// the source of truth.
//
// All durable state is in the log. After a failover, [Log.Replay] restores the same groups,
// members, epochs, assignments and offsets, and timeouts restart. A classic group is written when
// the leader submits the assignment, before any member receives it, and when the group becomes
// empty. A generation that was still forming is lost: the previous generation continues, and
// waiting members are told to rediscover the coordinator. No member can have committed offsets in
// the lost generation.
//
// A classic group has one generation at a time, with one assignment. A commit is rejected if it
// carries another generation or arrives before the assignment.
//
// A commit is rejected as a whole if the member has been removed, or has not owned all of the
// partitions since the commit's epoch. An offset committed for a topic is never returned for a
// later topic of the same name.
//
// A commit never overwrites a later commit from the same client, no matter how long the network or
// a paused node delays it. This requires that the client either closes the connection of an
// abandoned commit or sends its next commit to that node over the same connection. See [ErrLate].
//
// Offsets committed in a transaction ([CommitRequest.Producer]) are pending until the transaction
// ends ([Coordinator.EndTransaction]), and then take effect atomically or not at all. If the same
// partition had other commits meanwhile, the newest record wins, as in Kafka. A consumer that takes
// over a partition should request stable offsets ([FetchRequest.RequireStable]).
//
// # Caveats
//
// Session and rebalance timeouts use [Options.Clock]. They are checked when its timer fires and
// before each cycle of requests. A single change is always one append, so a change to a group with
// thousands of members and topics can exceed Options.MaxBatchBytes.
//
// After a failover between a downgrade and the next generation, the coordinator rejects commits
// until the classic members have rejoined. A classic member that was removed while the next
// generation was forming reappears, until its session expires, if a failover happens before that
// generation is written. The number of a lost generation is reused. A classic group's subscriptions
// and assignments are decoded only if its protocol type is consumer and they use the consumer
// protocol's format.
//
// # Record format
//
// Keys and values use Kafka's formats, so Kafka's tools can read them. The first two bytes of a key
// are the record type, and the first two bytes of a value its version. Integers are big-endian. A
// string is an int16 length followed by the bytes. A compact string or array (c-) starts with its
// length plus one as a varint, or 0 for null. tags is the list of tagged fields, usually a zero
// byte.
//
//	key                                       value
//	1  group string, topic string,            OffsetCommitValue, version 3:
//	   partition int32                          offset int64, leaderEpoch int32, metadata string,
//	                                            commitTimestamp int64
//	                                          version 4 (the topic id is known):
//	                                            offset int64, leaderEpoch int32, metadata c-string,
//	                                            commitTimestamp int64, tags {0: topicId uuid,
//	                                            10000: source int16}
//	2  group string                           GroupMetadataValue, version 3 (the classic protocol):
//	                                            protocolType string, generation int32,
//	                                            protocol string?, leader string?, currentStateTimestamp int64,
//	                                            members array (int32 count) of: memberId string,
//	                                            instanceId string?, clientId string, clientHost string,
//	                                            rebalanceTimeout int32, sessionTimeout int32 (ms),
//	                                            subscription bytes, assignment bytes (int32 length)
//	3  group string                           ConsumerGroupMetadataValue, version 0:
//	                                            epoch int32, tags {0: metadataHash int64,
//	                                            10000: emptySince int64}
//	5  group string, member string            ConsumerGroupMemberMetadataValue, version 0:
//	                                            instanceId c-string?, rackId c-string?, clientId c-string,
//	                                            clientHost c-string, topics c-array of c-string,
//	                                            regex c-string?, rebalanceTimeoutMs int32,
//	                                            serverAssignor c-string?, tags {0: classic member
//	                                            metadata: 1 int8, sessionTimeoutMs int32, protocols c-array
//	                                            of (name c-string, metadata c-bytes, tags), tags}
//	6  group string                           ConsumerGroupTargetAssignmentMetadataValue, version 0:
//	                                            assignmentEpoch int32, tags
//	7  group string, member string            ConsumerGroupTargetAssignmentMemberValue, version 0:
//	                                            c-array of topics, tags
//	8  group string, member string            ConsumerGroupCurrentMemberAssignmentValue, version 0:
//	                                            memberEpoch int32, previousMemberEpoch int32, state int8,
//	                                            assigned c-array of topics, revoking c-array of topics, tags
//	10 group string, member string            ShareGroupMemberMetadataValue, version 0:
//	                                            rackId c-string?, clientId c-string, clientHost c-string,
//	                                            topics c-array of c-string, tags
//	11 group string                           ShareGroupMetadataValue, version 0:
//	                                            epoch int32, metadataHash int64 (0), tags
//	14 group string, member string            ShareGroupCurrentMemberAssignmentValue, version 0:
//	                                            memberEpoch int32, previousMemberEpoch int32,
//	                                            state int8 (0), assigned c-array of topics, tags
//	10000 empty string                        the last state epoch of any share group, version 0:
//	                                            stateEpoch int64, tags
//	10001 group string, topic uuid            a share group's topic, version 0:
//	                                            name c-string, stateEpoch int64, deleting int8,
//	                                            originalPartitions int32, ready c-array of int32, tags
//
//	topic: id uuid, partitions c-array of int32, tags; in key 8 the tags are {0: assignmentEpochs
//	       c-array of int32: the member epochs at which the partitions were assigned; if absent,
//	       all are memberEpoch}
//
// Kafka writes a null tag 0 of keys 5 and 8 as the byte 0; leat omits the tag. The state of key 8
// is 1 (stable), 2 (unrevoked) or 3 (unreleased); Kafka's 0, 1 and 2 are read too.
//
// Tag 10001 of key 1 is specific to leat. It has the topic's partition count at the group's first commit, as an int32.
//
// Tag 10000 is specific to leat, and Kafka skips it. In key 1 it says who committed the offset: 1
// (a Kafka client), 2 (the Go API) or 3 (a transaction of the Go API). In key 3 it holds the time the
// last member left, in Unix milliseconds, from which offsets.retention.minutes counts. Key 0 and the other versions of
// OffsetCommitValue and GroupMetadataValue (0 to 4) are also read. Keys 10000 and 10001 are
// specific to leat too, and replace Kafka's key 15. Keys that are not listed are skipped. A record
// of a known type that cannot be decoded causes a [CorruptError], and the partition is not served.
// testdata/records has an encoded example of each record.
//
// # Ownership and concurrency
//
// Requests are neither retained nor modified, and responses belong to the caller. All methods are
// safe for concurrent use. JoinGroup and SyncGroup block the calling goroutine; each member may
// have one of each in flight, and a second call fails the first. Each loaded partition has one
// goroutine, which Unload and Close stop and wait for.
package coordinator
