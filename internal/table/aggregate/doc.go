// Package aggregate keeps a table equal to a fold of a topic. Package aggregatestate has the names and the stored form.
//
// Every process that has a version open is a member of its group, which elects one writer (session.go). The writer reads all
// partitions of the source, and folds their records into a batch of rows (batch.go). One transaction stores each changed row
// once, together with the new position, provided that the stored position is still the one that the writer started from
// (writer.go). That condition is the only fence: the election merely avoids wasted work, and the writer keeps no row between
// commits. Rows are read outside the transaction, because no row can change without the position.
//
// Every process also watches the position, for Sync and for alerts (aggregate.go).
//
// A position describes the last records that were read and written. Before a process trusts it, it compares them with the
// topics, and with the results of its own functions (verify.go).
//
// A writer that fails stores the failure for operators, leaves the group, and tries again after retryDelay. Each process
// thus meets the failure itself, and a corrected program takes over. Sync returns only a failure of its own process.
//
// The writer also deletes versions that nobody uses (unused.go). Intervals are in real time. Only expiry follows the Log's
// clock (expiry.go).
package aggregate
