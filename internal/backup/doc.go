// Package backup copies a cluster's data to a directory that opens as a Log.
//
// # Concepts
//
// A Source provides the topics: either a node of the cluster, or brokers reached over the Kafka
// protocol. Run copies them to a backup directory. A Record is the backup's metadata: topics, their
// partitions, and the configs of users and groups. It is kept as a store setting until a Log first
// opens the directory; see standalone.Restore.
//
// # Directory layout
//
//	DIR                 a complete backup
//	DIR/BACKUP          human-readable marker, present until a Log opens the backup
//	DIR/DEFAULTS        the configs that topics and groups inherit, until a Log opens the backup
//	DIR.unfinished      the next backup, initialized with hard links to the files of DIR
//	DIR.unfinished.tmp  a directory being linked or removed; garbage after a crash. A digit follows if the name is in use
//	DIR.previous        the old DIR, while the new backup is being renamed
//	DIR.lock            an empty file that is locked during a Run
//
// Files that contain records are immutable. A later backup therefore writes only new data, and
// tools that compare names, sizes and times transfer only the new files.
//
// # Iterations
//
// A backup proceeds in iterations, like the live migration of a virtual machine. Each iteration lists the
// end offsets of all partitions and copies up to them, and is shorter than the previous iteration. The
// final iteration must establish two conditions:
//
//   - The range that it copied has no offset gaps. While an earlier iteration read a partition,
//     compaction may have removed a record in favor of a newer record that was not yet copied. The
//     newer record existed before this iteration listed the end offset, so it is below that offset:
//     either it was copied, or it was in turn replaced by a record for which the same holds.
//     Nothing was removed from this iteration's range, so the backup has the latest record of each key
//     below the end offset.
//   - According to __transaction_state, no transaction committed while the end offsets were listed.
//     Each transaction therefore either committed earlier and has all its records below the end
//     offsets, or did not and is aborted in the backup. Most calls of Update commit without a
//     Kafka transaction, so the leaders' Marks must not change either. If commits are frequent, Run asks the
//     Source to pause them briefly.
//
// Tombstones expire. If a range has an offset gap, and the tombstone retention has elapsed since
// the range's starting offset was listed, the next iteration copies the partition from the beginning.
//
// A reader of the restored backup must know whether a gap had a tombstone. Replicas compact independently, so each
// fetch with a gap asks the replica that served it, and the backup keeps the highest such offset of all its runs. A gap
// without an answer counts as a tombstone.
//
// # Queues
//
// Before it lists the end offsets, each iteration has the partition leaders pin a snapshot of their share
// partitions. Those of the final iteration are then copied whole, page by page. That iteration must establish
// two more conditions:
//
//   - The backup has the records that the snapshots need from the log, even if retention has removed
//     them since.
//   - According to __consumer_offsets, no share partition was created, reset or deleted meanwhile. The
//     coordinator's records then agree with the snapshots as they would after a crash.
//
// A transaction that was decided before the iteration may still have a hold in a snapshot. The Record lists
// such holds, and a restore commits them together with the transaction's records.
//
// # Guarantees
//
//   - DIR is always either complete or absent. The next Run resumes an interrupted backup, except
//     that a backup that filled the disk is removed.
//   - The backup contains every record acknowledged before Run began, except those removed by
//     retention or compaction. No committed offset exceeds the end of its partition, and
//     transactions are atomic.
//   - Queues are as of one snapshot for each partition, taken after Run began. A record that a
//     transaction acknowledges is finished if and only if the backup has that transaction.
//   - A Run fails, and leaves DIR unchanged, if it cannot establish the conditions above, or would drop users, ACLs or
//     quotas that it has not read.
//   - Every batch, and every page of queue state, is verified against its checksum.
//   - A partition of the previous backup is reused if its last batch still matches the source. Successive
//     Runs also read the reused batches in rotation, and copy everything again if one is corrupt.
//
// # Caveats
//
// A topic leaves the backup only when all brokers agree that it is deleted. Only a restore checks the
// indexes of a backup that is larger than one Run's scrub.
//
// A leader's pinned snapshot delays freeing disk space until it has gone unread for five minutes. A queue
// that is restored from a backup over the Kafka protocol does not remember a topic that did not exist
// during the backup, until a worker attaches it again.
//
// A job that is acknowledged with Tx.Ack during the backup is delivered again after a restore if the transaction committed
// too late for the backup. A job that is acknowledged without a transaction during the backup may be delivered again.
//
// A broken upload to a bucket starts over. To back up tiered topics, "leat cluster backup" needs a link that can carry 4
// MiB without a break. It uploads batches under 8 KiB again in later runs, which can multiply traffic by ten. Larger
// batches avoid that.
package backup
