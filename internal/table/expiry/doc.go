// Package expiry decides when the rows of a table expire, and finds the expired rows of a partition.
//
// A row's deadline is a function of its record and the table's TTL, so nothing is stored for expiry.
// A [Sweeper] rebuilds its state by reading the partition's log. Times are Unix milliseconds. The
// package reads no clock and writes nothing.
//
// A tombstone normally follows its deadline within a second. It is late while the partition has no quorum, while an open
// Kafka transaction or a turn holds the row, and while a new leader is still reading the log. It is also late in a large
// table with many different TTLs, because the leader rereads at most 8 MiB/s of each table.
//
// After downtime, leat waits about an hour before it deletes the rows that now look expired, in case the clock is
// wrong. Reads do not return those rows during that hour. The same holds if the clock steps past the deadline in a
// [Header]. A step does not shorten the table's TTL, and delays the tombstones of earlier rows by up to an hour.
package expiry
