// Package maintenance decides when a Log removes data: it runs retention, log compaction and row expiry,
// reclaims the freed disk space, and starts the scrub. Package store does the work itself.
//
// Each job has a background goroutine that works in passes over all topics. Retention and row expiry run on a
// partition's leader, whose deletions are replicated. Compaction runs on every replica. A pass opens no partition
// that has been unused since Open, unless something in it is due.
//
// A program may run for less time than any interval. So the jobs that a run leaves unfinished are stored (backlog.go), and
// start at Open after an hour. Each job keeps its progress, and one that stays unfinished for a day raises an alert.
//
// Retain and Compact serve the program's calls. They go through the engine, which calls RetainLocal and
// CompactLocal on each node that is concerned.
package maintenance
