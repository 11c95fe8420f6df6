// Package table reads tables: compacted topics whose latest record for each key is a row.
//
// A Set holds the tables of a Log. A Table looks up a row (Get), iterates over a snapshot of a key range (Scan), and
// follows a range from a Position (Changes). It also has the rules that transactions share with these reads: which
// partition holds a key, and whether a row has expired. The store keeps the rows, and package update writes them.
//
// Reads return only durable rows, and never an expired one. The caller owns the bytes of every record. A read runs
// on its caller's goroutine; package watch has the goroutines that serve Changes.
//
// The iterations of Changes share one memory budget for their initial rows (read_ahead.go), and the budget of package
// watch for later changes.
//
// After you delete many rows, the first scan of their range is slow. Later scans skip the deleted rows.
//
// While a Kafka client's transaction is open, Changes holds back later changes in the partitions that the transaction has
// written.
//
// A record batch for a table may hold 64 MiB after decompression. On a standalone Log, one Kafka Produce request may write
// 256 MiB of rows. One Kafka transaction may write 256 MiB of rows. In a cluster, this limit applies to each partition.
package table
