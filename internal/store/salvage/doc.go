// Package salvage makes a healthy store from one with damaged sstables or blob files. It works offline, on a copy, and
// uses only Pebble's public API. See docs/internals/decisions/0079-stop-and-salvage.md.
//
// A salvage has four steps:
//
//  1. [Link] makes the copy, in a subdirectory and of hard links.
//  2. [StandIn] replaces each sstable that is damaged, or that references a damaged blob file, with one that has all its
//     readable entries. The key ranges of the unreadable entries are now in doubt: a key there may be missing, or may show
//     an older version, or may be back although it was deleted.
//  3. [Plan.Finish] compacts the stand-ins, so that Pebble forgets the damaged files, and refills the ranges in doubt.
//  4. [Swap] puts the copy's files in the place of the original's. After a crash, [Resume] completes that.
//
// An sstable holds one kind of key, and nearly every kind can be derived from another:
//
//	keys in doubt                    refill
//	settings, their copy             from each other
//	batches                          compared with the index; one that is missing or differs becomes a hole
//	index, value log index           from the batches
//	producers, aborted transactions  from the index
//	partition state                  from its copy and the index
//	members of a shard               from the partition states
//	deferred removals                from the Raft log and the index
//	rows                             deleted; the store builds them from the batches
//	state of share groups            deleted, and listed in layout.LostShares
//	Raft state and Raft logs         none
//
// A hole is a reference to vlog.LostFile. A replica is marked with layout.LostReplica if it has lost a payload that it has
// yet to apply, or if any of its keys had to be derived that its peers would not derive alike. The salvage fails, and
// changes nothing, if a kind and its source are both in doubt.
package salvage
