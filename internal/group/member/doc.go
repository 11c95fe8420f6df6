// Package member implements a member of a consumer group (KIP-848).
//
// The coordinator's heartbeat responses set a [Member]'s target assignment. The member reconciles with the target
// inside its polls, between two records: it calls OnRevoked, commits the marks and stops reading the partitions that
// it must give up, and then starts reading the new ones at their committed offsets. An orderly rebalance therefore
// redelivers no record that has been marked.
//
// A member that the group has removed, or that exceeds its poll interval, is lost. It stops delivering at once. The
// next poll reports the loss, and the one after that rejoins.
//
// A [Mark] is the position up to which a partition has been processed. Marks commit on their own, or atomically
// with a transaction; see [Member.CommitWith].
//
// Each member runs one goroutine, which sends heartbeats, commits automatically and checks the poll interval. Close
// waits for it. Callbacks run on the goroutine that polls or closes the member.
//
// A member fails rather than skip a deleted record or a removed tombstone. A group that starts on a compacted partition
// needs none of the tombstones that compaction has already seen. Until the group has passed them, the metadata of its
// commits says where they end (start.go).
//
// A partition that is created after a member joined, or after the group's first commit for its topic, is read from its
// first record, even with StartAt(Latest).
package member
