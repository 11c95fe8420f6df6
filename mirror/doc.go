// Package mirror copies topics continuously between a Log and any Kafka cluster, in either direction.
//
// A [Mirror] reads from a source and writes to a target. Each is an [Endpoint]: a Log in this process ([Local]), or
// brokers that speak the Kafka protocol ([Remote]). The mirror opens all connections and retries every outage, so a
// Log can take writes while it is offline and forward them later.
//
// # Guarantees
//
// A mirror copies committed records with their keys, headers and timestamps, in the order of each source partition.
// The target assigns new offsets. Every record arrives at least once, or exactly once with [Config.ExactlyOnce].
// Records that the source deletes before they are copied are counted in [PartitionStatus.Lost], and a record that
// the target rejects, or would delete on arrival, pauses its partition.
//
// Progress is stored in the source's consumer group leat-mirror.NAME. Of several mirrors with one name, one is
// active and the others are standbys.
//
// Each copy gets the header [OriginHeader]. A record is not copied to a topic that it came from, so mirrors can
// run in both directions.
//
// See docs/how-to/mirror.md for tasks, and docs/reference/mirror.md for faults, ACLs and limits.
package mirror
