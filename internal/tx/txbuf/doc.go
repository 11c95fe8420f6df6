// Package txbuf holds a transaction in memory until it commits.
//
// A Buffer collects the records of one transaction, answers its reads from a view of the tables and from its own
// writes, and tracks its read set: the rows, key ranges and last offsets that the commit must validate. Batches
// turns one Buffer or several into the record batches and the read set of one commit.
//
// Transactions that read can share a commit in three ways. A Merge has transactions that ran concurrently, and did not
// read each other's rows. An Overlay combines the Buffers of several callers, each of
// which sees the writes of those before it. A Savepoint divides one Buffer between consecutive calls, and
// Buffer.Behind lets that Buffer fill while the previous one commits.
//
// A Buffer copies the records that it is given. Only Factory is safe for concurrent use.
//
// leat tracks up to 10,000 single-row reads and 10,000 scans per transaction. Beyond that, leat tracks whole partitions,
// so a write to any of their rows can cause a conflict.
package txbuf
