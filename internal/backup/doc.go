// Package backup copies what a cluster has to a directory that opens as a Log.
//
// # Nouns
//
// A Source is where the topics are: a node of the cluster, or brokers that are asked over Kafka's
// protocol. A copy is the directory that Run makes of them. A Record is what the copy knows beside the
// batches: topics, their partitions, what was set for users and groups. It is kept as a setting of the
// store until a Log opens the directory for the first time, see alone.Restore.
//
// # The directory
//
//	DIR                 a whole copy
//	DIR/BACKUP          says so, for people, and until a Log has opened it
//	DIR/DEFAULTS        the configs that topics and groups inherit, until a Log has opened it
//	DIR.unfinished      what becomes the next one: begun with hard links to the files of DIR
//	DIR.unfinished.tmp  what is being linked or removed, and is of no use after a crash
//	DIR.previous        DIR, for as long as it takes to give the new one its name
//	DIR.lock            an empty file that is locked during a Run
//
// No file with records is written to once it is there. So a second copy makes only what is new, and tools
// that compare names, sizes and times take only that along.
//
// # Rounds
//
// A copy is made in rounds, as a machine is moved while it runs: all partitions are asked for their ends and
// copied up to there, then asked again, and so on. Each round is shorter than the one before. The last is one
// that proves two things:
//
//   - No offset is missing from what it copied. While an earlier round read a partition, compaction may have
//     removed a record for a newer one that was not yet copied. That one was there before this round asked for
//     the end, so it is below it: it was copied, or removed for a newer one of which the same is true. This
//     round removed nothing of what it copied, so the newest record of each key below the end is there.
//   - No transaction was committed while the ends were asked for, by what __transaction_state has of that
//     time. So each was committed before, and all its records are below the ends; or it was not, and is
//     aborted in the copy. A Log without a cluster stores an Update without a transaction, and its Source tells
//     whether it has. If many are committed the Source is asked to hold them back for a moment.
//
// A record that deletes a key goes after a time. If an offset is missing, and it is that long since the end was
// asked for from which the partition was copied on, the next round copies it from its beginning.
//
// # Guarantees
//
//   - DIR is whole at any time, or missing. What breaks off is gone on with by the next Run; if the
//     disk was full, nothing is left.
//   - What was acknowledged before Run began is in the copy, but for what retention or compaction has removed.
//     No committed offset is behind the end of its partition, and transactions are whole.
//   - Every batch is checked against its checksum.
//   - What the last copy has is taken over where its last batch is still the source's.
//
// # Caveats
//
// Where transactions or updates are committed without a pause and cannot be held back, the copy is made all the same, and
// Result.Warnings says so.
package backup
