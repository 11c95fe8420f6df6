// Package hanging aborts the transactions that an accepted loss has left open.
//
// A salvage of a shard's only replica can lose a coordinator's record of a transaction, or a transaction's marker. Nobody
// would end that transaction, and it would hold back read_committed consumers, compaction and erasures in partitions
// on any node. The salvage therefore stores engine.HangingSetting. A node that starts with that setting aborts every open
// transaction that no coordinator has in progress, and then deletes the setting.
package hanging
