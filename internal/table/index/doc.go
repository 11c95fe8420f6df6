// Package index keeps the secondary indexes of tables in memory.
//
// An index is a sorted set of entries. An entry is a value that the index's function has derived from a row, followed by the
// row's key (entry.go). Nothing is stored, and no writer cooperates: one follower per table derives the entries of all its
// indexes from the table's log (follower.go). It has no goroutine, and reads only when a query needs it to.
//
// The entries only propose rows. A query reads each proposed row from its own snapshot, and applies the function again, so it
// never returns a row that does not match (query.go). It misses no row either, because the proposals include every entry of
// the snapshot, by four rules:
//
//  1. The follower first reads past the snapshot's last offset. It reads committed records, and so waits for open transactions.
//  2. The follower may be further ahead, and have removed entries that the snapshot still has. It therefore remembers the
//     entries that it has removed recently, and proposes those too (state.go).
//  3. If that memory does not reach back to the snapshot, the query scans the table instead. So it does if compaction may have
//     removed one of the snapshot's records before the follower read it.
//  4. A query in a transaction adds the entries of the transaction's own writes (tx.go).
//
// A transaction that queries an index depends on the whole table, because a write to any row could add it to the result.
// A page is read outside a transaction, and depends on nothing (page.go).
package index
