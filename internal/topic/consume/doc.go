// Package consume reads records from explicitly assigned partitions.
//
// A [Consumer] has a [Cursor] in each of its partitions, and reads the partitions round-robin. It buffers one fetch
// at a time, so its memory does not grow with their number. A topic that is assigned as a whole is followed: the
// consumer also reads the partitions that it gains, and its successor if it is deleted and recreated.
//
// The records of a partition are delivered in offset order, without gaps or duplicates. An error in one partition
// leaves its position unchanged, does not stop the others, and is repeated with a backoff. The caller may keep the
// records, but must not modify their bytes, which other readers may share.
//
// The package has no goroutines. Fetching and decoding run in the calls that return records, and a call that finds
// none sleeps until one of its partitions gains records or one of its topics changes.
//
// In a cluster, Partition.Info, Consumer.Lag and a consumer that starts at Earliest use the node's own replica, which
// may lag. The offsets that these calls see never decrease while the node runs.
package consume
