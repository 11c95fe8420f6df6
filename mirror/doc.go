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
// # Verification
//
// A restored log keeps its topic ids, so a mirror verifies the last record of a checkpoint on both sides: when a partition
// resumes, and after a new connection. It reads only that record's headers and checksum from leat, and the whole batch from
// Kafka. An idle mirror verifies at most once an hour, or as rarely as once a week if it must read large batches. It can
// take that long to notice a restored target that other producers have filled again. Copies and deletions do not wait for
// that interval. Without the read ACL on the target, the mirror can check only the end offset.
//
// A source counts as recreated or restored if its topic id or the checksum differs, or if the record is gone and the source
// group has gone back. The known backlog of a recreated topic counts as lost. If the source changes while the mirror is
// stopped, only [Config.ExactlyOnce] keeps a checkpoint that shows the change.
//
// # Duplicates
//
// Without ExactlyOnce, a round of records can also repeat if one of its target partitions fails, if the link fails three more
// times before the target is verified, or if a response was lost before an outage that exceeds the target's
// producer.id.expiration.ms. A repeated round may arrive after later records. With ExactlyOnce, at most one transaction repeats
// if the target's checkpoint has expired and the mirror has crashed.
//
// # Slow links
//
// Rounds shrink on a slow link or under a quota, to take about 2 s. A transfer has no time limit while data moves, but a broken
// connection restarts its batch. A start or a recovery takes 20 to 50 round trips. After a slow response, partitions resume a
// few at a time, so a link that breaks often need only last for one recovery, one verification and one batch.
//
// If all connections share a deep queue, small requests wait behind a large batch. If the group's session expires meanwhile,
// the mirror rejoins with a timeout of about twice the delay. A takeover after a crash then takes that long, until ten
// minutes after the last such delay.
//
// See docs/how-to/mirror.md for tasks, and docs/reference/mirror.md for faults, ACLs and limits.
package mirror
