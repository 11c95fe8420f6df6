// Package updates commits Update calls, through package onephase or as Kafka transactions, and reads tables. Committer writes and
// locks, Tables reads and validates, and Admission checks an update on its leader and grants turns for
// contended rows.
//
// Only aborts and releases of turns continue in goroutines after their call has returned.
package updates
