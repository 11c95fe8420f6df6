// Package expiry decides when the rows of a table expire, and finds the expired rows of a partition.
//
// A row's deadline is a function of its record and the table's TTL, so nothing is stored for expiry.
// A [Sweeper] rebuilds its state by reading the partition's log. Times are Unix milliseconds. The
// package reads no clock and writes nothing.
package expiry
