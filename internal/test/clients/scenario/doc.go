// Package scenario defines the scenarios that every Kafka client runs against a node, and their
// report format. The programs of the Go clients share it.
//
// A program implements Client with its library and calls Main. It is configured through the
// environment (see Env) and reports on stdout, in lines that start with "@ ":
//
//	@ version v1.61.1                    the library's version
//	@ start gzip                         a scenario has started
//	@ ok gzip 31 note                    it passed, in 31 ms
//	@ fail gzip 31 reason
//	@ na gzip reason                     the library lacks the feature
//	@ progress 250                       acknowledged failover records
//	@ read 2 57                          a group read this partition and offset
//	@ committed 2 58                     the commit of this offset was acknowledged
//
// After its first 25 records, the failover scenario waits for stdin to be closed. This lets the
// driver inject a fault only once all clients are active.
//
// If LOGIN_CA is set, programs authenticate; see Login.
//
// All other output is informational. Programs in other languages follow the same rules and use the
// same records.
//
// # Rare issues of clients
//
//   - franz-go: if the old leader's connections hang, a request must time out before the client
//     finds the new leader.
//   - confluent-kafka: assign reports no error for a missing topic, whereas subscribe does.
//   - kafkajs: requests for one topic can fail while a partition of another topic has no leader.
//   - @platformatic/kafka: just after a leader change, close may fail to leave the group. Nobody
//     then reads the consumer's partitions until its session times out.
//   - kafka-python: after a change of coordinator, delete_group_offsets can raise
//     CoordinatorNotAvailableError once per connection. Repeat the call.
package scenario
