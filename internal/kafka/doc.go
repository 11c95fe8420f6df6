// Package kafka implements a server for the Kafka wire protocol, through which existing Kafka
// clients and tools in any language access a Log.
//
// # Overview
//
// A [Server] serves the connections of one listener. The [Backend] behind it provides the Log's
// topics, appends and group coordinator. Record batches pass to and from the store in their wire
// format. A frame is a length-prefixed request.
//
// # Guarantees
//
//   - A connection that is idle or waiting in a Fetch uses one goroutine and no buffer. With TLS it
//     also holds the buffers of crypto/tls, and 4 KiB while idle.
//   - A connection's responses are sent in request order, and its appends reach a partition in the
//     same order. Up to [Limits].InFlight appends per connection are in flight, and reading pauses
//     once they hold 12 MiB. Any other request waits for all earlier responses. A connection
//     therefore uses memory for one request, one response and 12 MiB of appends.
//   - Untrusted input is bounded before allocation. A frame's buffer grows as bytes arrive; the
//     length prefix alone allocates no more than the largest frame that the connection has already
//     sent. Array and tagged field counts are checked against the frame's size before decoding. All
//     frames together, and separately all responses, stay within [Limits].MemoryBytes. A connection
//     that does not fit waits, and is closed after [Limits].RequestTimeout.
//   - A fetch session ends with the connection that last used it. [Limits].FetchSessions and
//     FetchSessionPartitions bound all sessions together.
//   - A share session ends with the connection that opened it, which releases the member's records.
//     [Limits].ShareSessions bounds their number. A waiting ShareFetch watches its connection with a
//     second goroutine.
//   - A connection is closed if it is idle, slow to send a request or read a response, or violates
//     the protocol.
//   - Serve returns only after all connections and their goroutines have ended.
//
// # Caveats
//
// Without Options.Access there is no authentication or authorization: every client that can connect
// has full access. The transaction APIs are served only if [Backend.Transactions] is not nil.
// docs/reference/kafka-protocol.md lists the supported APIs and versions.
//
// # Details of responses
//
// The responses of the coordinators are tested against those recorded from Apache Kafka, in
// internal/coordinator/coordapi/testdata. Common admin errors use Kafka's text, because scripts
// match it. Trailing bytes in a request are ignored, because librdkafka sends some.
//
//   - Produce advertises v0-2 only because clients infer features from them. It checks
//     authorization before it validates a batch, and lists up to 10,000 rejected records. A
//     compressed batch may have 1,677,721 headers, which decode to 64 MiB. Batches that grow through
//     a topic's compression.type share a further [Limits].MemoryBytes, and beyond that get the
//     retriable REQUEST_TIMED_OUT.
//   - Fetch returns at once if an awaited topic is deleted, or if more records are readable than
//     fit. A follower waits for an offset beyond its log, and then names the leader as the preferred
//     read replica. It also sends clients away after 3 s without a leader, or once an fsync has
//     taken 3 s.
//   - An unknown leader's epoch is omitted, because librdkafka would treat it as the newest.
//     DescribeTopicPartitions returns empty eligible leader replicas, because null breaks the Java
//     client.
//   - Admin requests with many items run 32 at a time. Those that change topics end at their
//     timeout, but not within 3 s. A topic change is acknowledged once every live node has applied
//     it, but waits at most 1 s for a node, or 0.1 s for a sick one.
//   - A subscription pattern may have 10,000 steps. It matches the topics that the client may
//     describe; with a custom authorizer, it matches all but the internal ones.
//   - A share group member has an ID of up to 36 bytes, and gets all partitions of a topic that has
//     up to 64. Subscribing needs the read ACL on the topics. Renewing a lock
//     also renews up to 63 records that were acquired with it. Acknowledging a gap rejects it.
//   - A late request goes undetected if its connection stays open through the wait of Arrivals. A
//     client that pipelines 4 KiB or more behind the waiting request is disconnected.
//   - Decoded arrays and tagged fields may take 64 MiB, and at most [Limits].MemoryBytesPerAddr.
//   - ApiVersions reports these feature levels, which are fixed: metadata.version 27, group.version
//     1, transaction.version 2, share.version 1.
//   - In InitProducerId, a producer without a transactional ID always gets a new producer ID.
//   - After UNSUPPORTED_SASL_MECHANISM, the connection stays open and the client may try another
//     mechanism. While a client still has to finish SASL, each request is limited to 512 KiB.
//   - A KIP-848 member gets GROUP_ID_NOT_FOUND if it joins a group of non-consumers, such as
//     Connect workers. A group can have at most 100 subscription patterns of up to 1,024 bytes
//     each.
//   - If a share group member acknowledges a record whose lock it does not hold, all
//     acknowledgements for that partition in the request fail with INVALID_RECORD_STATE.
//   - A new group or transaction coordinator may be unable to tell whether a request is late. The
//     coordinator then rejects one request per connection with COORDINATOR_NOT_AVAILABLE. Retry the
//     request.
//
// # Leaders in a cluster
//
//   - Just after a leader becomes unreachable, leat delays Metadata and FindCoordinator responses
//     by up to 2 s, so that they can name the new leader.
//   - Some clients fail on a partition without a leader. So during an election, Metadata responses
//     still name the previous leader. If the previous leader is down, the responses report
//     LEADER_NOT_AVAILABLE instead, and clients retry.
//   - A partition's leader epoch counts the Raft elections of its shard. Do not expect a new
//     partition to have epoch 0.
//   - A sick (slow) follower sends consumers back to the leader.
//
// # Tiered topics
//
//   - A fetch that has no other records to return waits up to 2 s for a download, or MaxWaitMs if
//     that is longer. If the download takes more time, the fetch returns without those records.
//   - For Kafka's special timestamp -4 (earliest local), ListOffsets returns the first offset that
//     is still on the leader's disk. For -5 (latest tiered), ListOffsets returns the last offset
//     that is only in the bucket. -6 (earliest pending upload) equals -4, because a record leaves
//     the disk when it is uploaded. For a topic that is not tiered, -6 returns no offset.
//
// # Logins
//
//   - Failed logins are throttled. A SCRAM client that keeps retrying an old password therefore
//     slows the same user's other clients at that address.
//   - Logins over the limit are queued. If the wait would exceed 10 s, leat closes the
//     connection.
//   - If the same password is set again, the user's connections stay open.
//
// # Extensions
//
// leat's own tools use tagged fields, which other brokers ignore:
//
//   - Fetch returns only the headers and the checksum of one record, for a mirror.
//   - Metadata counts the partitions that the client may not describe.
//   - The ACL APIs reach the stored ACLs on a listener without access control.
//   - DescribeUserScramCredentials returns the keys, for a backup.
//   - DescribeProducers reads the rows of a table, reads or deletes an event stream
//     (internal/wire/tableapi), or polls an erasure (internal/wire/eraseapi).
//   - DescribeShareGroupOffsets returns a queue's counts or its state, or carries the requests for
//     jobs and schedules (internal/wire/queueapi).
//   - AlterShareGroupOffsets redrives dead letters.
//
// They also request the leat.node.* properties and leat.backup.last by name.
// internal/wire/properties/node.go defines each of them.
//
// # Buffer ownership
//
// A produced batch is passed to the store in its frame's buffer, or as a copy if it is a small part
// of the frame. The buffer is reused once the response is sent and the store has released the
// batches; if a reader received one of them, the buffer is left to the garbage collector. Fetched
// batches are written directly from the store's memory.
package kafka
