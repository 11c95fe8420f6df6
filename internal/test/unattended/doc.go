// Package unattended simulates two years of a program that embeds a Log, on virtual time and without
// an operator. It has only tests.
//
// The Log has default settings, a small disk and a bucket. The program runs a consumer group, Process, a table
// with a TTL and its watchers, and a queue whose jobs fail, hang, snooze and wait. Its other topics are tiered.
// A seeded schedule sends it through bursts, idle months, restarts, downtime, clock jumps, a full disk, a bucket
// that is down, slow or loses responses, and the loss of the standalone machine. For a stretch, the program runs on a
// dialed Log. The simulation checks:
//
//   - Safety: each record and each job takes effect once, and no job runs early.
//   - Backup: a new machine restores every write that WaitBackup has confirmed.
//   - Progress: work that can run does so within seconds, whatever other work does.
//   - Space: without further writes, the disk and the bucket shrink to the live data. A full disk recovers.
//   - Memory and cost: the heap and the goroutines stay bounded, and an idle Log writes almost nothing.
//   - Time: all of this holds after downtime and after a clock jump.
//   - Visibility: failures and stalls appear in the log and in the metrics.
//
// A second simulation has a careless owner, who starts the Log with missing settings, wrong clocks, and copied or
// stale directories, and whose bucket loses or archives objects. A dialed Log has a wrong clock too. The oracle knows
// only the true time and the owner's last explicit policy: whatever that policy keeps must be readable or restorable,
// and the rest must be deleted.
//
// The Log's clock skips most of an idle period, as if all machines had been suspended.
package unattended
