// Package health is a node's view of which nodes, replicas and leaders work. Monitor sends the
// heartbeats, and derives the in-sync replicas, the offline shards and the leaders that clients are
// told. It also runs the health signal of package vitals. Disks tracks the full disks.
//
// Its goroutines send heartbeats and disk reports, announce new leaderships, and probe peers whose
// connection has ended.
//
// After a partition has been offline for 4.5 s, nodes log "partitions are offline".
package health
