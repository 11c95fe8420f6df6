// Package schedule produces records at the ticks of named schedules.
//
// Each schedule is a row of the table engine.SchedulesTopic, with its definition and the periods whose ticks are done
// (row.go). One transaction produces a tick's record and updates the row, so a tick is produced exactly once, whichever
// nodes try, and backups are consistent. timing.go computes the ticks.
//
// The node that leads the table's partition watches it, and has one goroutine for each schedule (run.go). A schedule
// that fails therefore delays no other.
//
// If the clock jumps ahead, a schedule without CatchUp skips ticks. If you correct the clock before those ticks are due,
// they are produced on time.
//
// If the clock jumps ahead by over a day, a schedule with CatchUp waits an hour before it produces the missed ticks, in
// case the clock is wrong.
package schedule
