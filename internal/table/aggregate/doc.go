// Package aggregate keeps a table equal to a fold of a topic. Package aggregatestate has the names and the stored form.
//
// Every process that has a version open is a member of its group, which elects one writer (session.go). The writer reads all
// partitions of the source, and folds their records into a batch of rows (step.go, batch.go). One transaction stores each changed
// row once, together with the new position, provided that the stored position is still the one that the writer started from
// (positions.go). That condition is the only fence: the election merely avoids wasted work, and the writer keeps no row between
// commits. Rows are read outside the transaction, because no row can change without the position.
//
// Every process also watches the position, for Sync and for alerts (aggregate.go).
//
// A position describes the last records that were read and written, and has a sample of the functions' results (sample.go,
// checksum.go). Before a process trusts it, it compares them with the topics and with its own functions (verify.go).
//
// A writer that fails stores the failure for operators and readers, gives up its role, and tries again after retryDelay. Each
// process thus meets the failure itself, and a corrected program takes over. Sync returns only a failure of its own process.
// A full disk is the exception: the writer stays, and Sync reports it in every process. Such a disk still accepts positions.
//
// The writer also deletes versions that nobody uses (unused.go). Intervals are in real time. Only expiry follows the Log's
// clock (expiry.go).
//
// The rest needs no open aggregate: the status, and with it whether rows may be read (describe.go); the changes of topics that
// an aggregate forbids, and its deletion (protect.go); and the wait of an erasure (await.go).
package aggregate
