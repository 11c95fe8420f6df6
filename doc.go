// Package leat is an embedded, Kafka-compatible streaming log for Go. It stores durable topics in a
// directory and provides producers, consumers, consumer groups, queues, transactions and tables.
// There is no broker to run, and no port is open unless the program opens one.
//
// A topic keeps its records until you set a retention in its [TopicConfig].
//
// [OpenTopic] and [OpenTable] return a topic or a table with typed keys and values. This program counts
// each customer's orders exactly once, even if it crashes. Error handling is omitted.
//
//	log, err := leat.Open(ctx, leat.Config{Dir: "data"})
//	orders, err := leat.OpenTopic(ctx, log, "orders", leat.StringCodec(), leat.JSONCodec[Order](), leat.TopicConfig{})
//	counts, err := leat.OpenTable(ctx, log, "counts", leat.StringCodec(), leat.JSONCodec[int](), leat.TopicConfig{})
//
//	_, err = orders.Produce(ctx, "alice", Order{Item: "lamp"})
//
//	err = orders.Process(ctx, "counter", func(tx *leat.Tx, r leat.TypedRecord[string, Order]) error {
//		n, _, err := counts.GetTx(tx, r.Key)
//		if err != nil {
//			return err
//		}
//		return counts.PutTx(tx, r.Key, n+1)
//	})
//
// A [Codec] converts those keys and values to and from bytes. The rest of the API works with the bytes of a
// [Record], as Kafka clients do.
//
// # Contents by task
//
//   - Open a Log: [Open], [Config]; from another process: [Dial]
//   - Write records: [OpenTopic], [Log.NewProducer]
//   - Read records: [Log.NewConsumer], [Log.JoinGroup]
//   - Run jobs: [Log.Work], [Log.SetSchedule], [Log.Jobs]
//   - Keep state: [OpenTable], [Log.Update], [Log.View], [Log.Process]
//   - Keep a history for each key: [OpenStreams]
//   - Keep totals: [OpenAggregate]
//   - Manage topics: [Log.CreateTopic], [TopicConfig], [Log.Erase]
//   - Serve Kafka clients: [Log.ServeKafka], [WithKafkaAccess]
//   - Replicate: [Config.Cluster] and package replication
//   - Back up and restore: [RemoteConfig], [Restore], [Log.Checkpoint]
//   - Monitor: [Log.Alerts], [Log.Metrics], [Health], [Hooks]
//   - Test a program: [github.com/leatlog/leat/leattest]
//
// # Concepts
//
// A [Log] is an open data directory. A [Topic] is a named stream of records, split into partitions.
// Within a [Partition], records are ordered and numbered by [Offset], starting at 0. A [Producer]
// appends records, and a [Consumer] reads the topics or partitions assigned to it. A
// [ConsumerGroup] divides the partitions of its topics among its members and commits their offsets
// to the Log. A queue ([Log.Work]) instead hands each record to one worker, with retries, delays and
// dead letters. A [Schedule] produces a record at an interval or by a cron expression.
//
// Only one process can write to a directory. In other processes, [Dial] returns a Log that forwards its
// calls to that process.
//
// [Log.ServeKafka] serves the Kafka protocol on a listener, for Kafka clients and tools in any
// language. With [Config.Cluster], several Logs form a cluster: partitions are replicated with
// Raft, any node serves any call, and a node can fail without losing an acknowledged record.
//
// # Durability
//
// With [AcksAll], the default, a record is acknowledged after it is written and fsynced, so it
// survives a process crash or a power loss. With [AcksLeader], it is acknowledged once it has an
// offset and has been handed to storage, before the fsync, so a crash may lose the newest records,
// up to 1 MiB after compression. With [AcksNone], the producer does not wait. In every mode, consumers
// see only durable records, and a crash never leaves a gap in a partition. An offset is never reused
// once it was acknowledged as durable or seen by a consumer.
//
// Producers are idempotent: a retried batch is stored once. Records that one producer sends to a
// partition get their offsets in the order sent.
//
// In a cluster, AcksAll and AcksLeader both mean that a quorum of the partition's replicas has
// fsynced the record.
//
// # Transactions and tables
//
// [Log.Update] runs a transaction, which writes records to several topics atomically. [Log.Process]
// provides exactly-once processing: it calls a function for each record of a group's topics and
// commits the function's output atomically with the record's offset. Side effects outside the Log
// are not part of the transaction. No reader sees a transaction before it commits, and any failed call
// on its [Tx] fails it. [WithRetry] and [WithDeadLetters] let Process continue after a record fails.
//
// A [Table] is a compacted topic materialized as a key-value store. Update and Process can both
// read and write table rows in the same transaction, and both work in a cluster. [Log.View] reads
// several rows or tables at one point in time, and [Table.Changes] follows a table from a saved
// position. Rows can expire; see [TopicConfig].RowTTL.
//
// # Backups, tiered storage and mirrors
//
// With [Config.Remote], a standalone Log is backed up continuously to a [Bucket], such as S3 through
// [github.com/leatlog/leat/leats3]. The backup is asynchronous; [Log.WaitBackup] waits for it. Open
// restores an empty directory from the bucket, and [Restore] restores an earlier time. [Log.Checkpoint]
// copies a running Log or cluster to a directory, and [Log.UploadBackup] backs up a cluster to a bucket.
//
// A topic with [TopicConfig].RemoteStorage moves its old records to the bucket, also in a cluster.
// Consumers read them as before.
//
// Package [github.com/leatlog/leat/mirror] copies topics continuously between a Log and another Log or
// a Kafka cluster, and resumes after outages.
//
// # Memory ownership
//
// Produce copies its input, so the caller may reuse the key, value and headers once it returns. The
// bytes of a record returned by Poll remain valid as long as they are referenced, but may be shared
// with other readers and must not be modified. The caller owns the returned slice of records,
// unless [WithRecordReuse] lets the next Poll overwrite it. A retained record pins its whole batch
// in memory, so copy records that you keep for long.
//
// # Errors
//
// Errors are often wrapped, for example with their topic. Test them with [errors.Is] and [errors.As].
//
// The package does not panic on bad input or exit the process. As usual in Go, this does not extend
// to a nil *Log or a Log that was not returned by [Open] or [Dial]. After a disk failure, writes fail
// with [ErrStorageFailed] until the Log is opened again.
//
// Warnings about background work, such as a failing backup, go to [Config.Logger], or else to
// [log/slog.Default].
//
// A panic in a produce callback, hook or partitioner is recovered and reported; see
// [Hooks.CallbackPanicked]. A call that would deadlock by waiting for the callback it is made from
// returns [ErrInCallback].
package leat
