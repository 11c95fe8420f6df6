// Package health is a node's view of which nodes, replicas and leaders work. Monitor sends the heartbeats, and derives the
// in-sync replicas, the offline shards and the leaders that clients are told. Disks tracks the full disks.
//
// Monitor also runs the detectors of the packages slownodes, cutlinks and latepeers. It passes all findings to package eligibility, whose table
// says what each node may do; see judge.go.
//
// Its goroutines send heartbeats and disk reports, announce new leaderships, and probe peers whose
// connection has ended.
//
// # Hung disks
//
// A disk hangs once an fsync has taken 4 s, or up to 10 s if every quorum has slow disks. Its node receives new replicas only
// if no other node can take them, and moves to it are redirected after one SessionTimeout. After three SessionTimeouts the
// controller ignores its heartbeats, and so fences it, unless the metadata quorum needs it.
//
// After a partition has been offline for 4.5 s, nodes log "partitions are offline".
package health
