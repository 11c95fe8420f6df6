// Package schedule produces records at the ticks of named schedules.
//
// Each schedule is a row of the table engine.SchedulesTopic, with its definition and the periods whose ticks are done
// (row.go). One transaction produces a tick's record and updates the row, so a tick is produced exactly once, whichever
// nodes try, and backups are consistent. timing.go computes the ticks.
//
// The node that leads the table's partition watches it, and has one goroutine for each schedule (run.go). A schedule
// that fails therefore delays no other.
package schedule
