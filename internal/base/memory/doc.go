// Package memory sizes a Log's buffers and caches from one number, and returns their memory when they are idle.
//
// Each component declares the size that it has by default, and passes it to [Budget.Scale]. Nothing is accounted across
// components: their limits add up to more than the budget, because no workload fills all of them at once. A
// scaled limit rejects no record that the default accepts, except that a Kafka request may be limited to 24 MiB.
//
// [ReturnIdle] empties the caches that are not in use.
//
// Even an idle Log keeps two write buffers of up to MemTableBytes each, and keeps its block cache if CacheBytes is
// set.
//
// # Memory that does not shrink in proportion
//
// Even with the smallest budget, a backup to a bucket can use 20 MiB, and the cache of records read from a bucket can
// use 12 MiB.
//
// Tables use up to about 9 MiB per node for recently changed keys, and about 0.5 MiB per partition. Decompressing
// batches of rows can take another 64 MiB per CPU or shard.
//
// In a cluster, a budget below 256 MiB lowers the limits on outgoing Raft messages, incoming Raft messages and writes
// in progress, but never below 32 MiB each. It also lowers the limit on the records that consumers prefetch from other
// nodes.
//
// # Queues
//
// All queues share one read-ahead buffer, so more partitions cost CPU time but no more memory. A partition with
// OrderByKey uses up to 1 MiB while jobs wait for a retry or an earlier job.
package memory
