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
// On a slow link, small requests can time out behind a large batch, so the mirror may report a false outage. The mirror
// replaces a stalled connection after about 10 s without data.
//
// With ExactlyOnce, a transaction times out after 10 s. If a record needs longer to cross the link, the mirror retries
// with a longer timeout, up to the target's transaction.max.timeout.ms (15 minutes).
//
// The quota consumer_byte_rate on a Kafka source or target must be high enough to fetch the largest batch in 10 s, such
// as 110 KB/s for batches of 1 MiB.
//
// # Topics and partitions
//
// If mirrors copy topic A to C both directly and through B, each record arrives in C twice.
//
// If both topics have the same partition count and you add partitions only to the target, records keep their partition
// number for an hour. If the counts still differ then, the mirror partitions records by key. With ExactlyOnce, the
// source topic can have at most 16 times as many partitions as the target topic.
//
// A new target topic gets the source's retention or the target's default, whichever keeps more records. If the source
// limits only size and the target's defaults limit only age, this rule would remove both limits. The new topic then gets
// the source's retention.bytes.
//
// # Deleting source records
//
// A record can stay longer than [Config.DeleteAfter] by up to an eighth of it, plus a few minutes. If you reset the
// mirror's position, records that are already copied stay for a whole DeleteAfter again. After a restart, the mirror
// waits an hour before it counts the downtime, so that a wrong system clock can be corrected first.
//
// If the target keeps less than the source, copies deleted before the target's retention.ms count as lost. If a second
// mirror deletes from the target, give the target topic unlimited retention.
//
// # Faults
//
// A record's timestamp must be in the years 1678 to 2261, unless the target uses LogAppendTime.
//
// A fault in one partition delays the other partitions by up to about a minute. With ExactlyOnce, the delay can be
// longer, because all partitions share one transaction.
//
// If a transaction hangs on a Kafka target (KAFKA-20734), a mirror with ExactlyOnce reports UNSTABLE_OFFSET_COMMIT until
// you abort the transaction with kafka-transactions.sh.
//
// See docs/how-to/mirror.md for tasks, and docs/reference/mirror.md for faults, ACLs and limits.
package mirror
