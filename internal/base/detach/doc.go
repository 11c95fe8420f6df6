// Package detach lets a call return when its context ends, although its disk hangs.
//
// A system call cannot be interrupted, and a write cannot be taken back. So the operation runs on another goroutine,
// and always runs to its end. Its caller waits for a grace period beyond the end of the context, so that a working disk
// still gives a known outcome. After that the operation is abandoned, and its outcome is unknown.
//
// The grace periods are real time, since a test's clock may be stopped.
//
// On a standalone Log with a hung disk, most calls return within 500 ms after their context ends. JoinGroup, Process,
// Work and ServeKafka take about 5 s, because they try to commit offsets or leave their group before returning. Open,
// Recover, Restore and DescribeBackup also take about 5 s. Their data directory stays in use until the disk responds,
// so wait before you retry.
package detach
