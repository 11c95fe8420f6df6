// Package queuetest is a queue workload for fault tests, and its checker. The test calls Produce, Work,
// Take, Consume and Redrive on any Logs of one cluster or directory while it injects faults, and Finish
// after it has healed them. Finish checks that:
//
//   - a job is never delivered again once its acknowledgement was confirmed;
//   - every other job is acknowledged, or becomes exactly one dead letter;
//   - no job is delivered before its delay, or the delay of a retry, has passed;
//   - the jobs of a key run one at a time, in offset order;
//   - the effect of a job that is acknowledged with Tx.Ack is stored exactly once;
//   - each dead letter of a second queue is redriven exactly once.
//
// Operate and FinishOperated add actions on jobs, pauses and a schedule.
//
// BeginBackup checks the queues in a backup.
//
// A worker may see a job long after it has lost the lock, so the order in which deliveries are seen proves
// little. The checks use only the orders that are certain; see delivery.follows and job.heldUntil.
package queuetest
