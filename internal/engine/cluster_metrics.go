package engine

import "time"

// ClusterMetrics mirrors the root package's type of the same name, which documents the fields.
type ClusterMetrics struct {
	NodeID                                                        uint64
	Controller, NoQuorum                                          bool
	Nodes, FencedNodes, DrainingNodes                             int
	SickNodes, ShunnedNodes                                       int
	ShardReplicas, ShardLeaders, PartitionLeaders                 int
	MovingShards                                                  int
	UnderReplicatedPartitions, UnderMinInSyncPartitions           int
	OfflinePartitions                                             int
	LeaderChanges                                                 int64
	Proposals, ProposalsBusy, ProposalsDropped, ProposalsTimedOut int64
	OnePhaseCommits, TwoPhaseCommits                              int64
	SnapshotBytesSent, SnapshotBytesReceived                      int64
	SnapshotBytesRemaining                                        int64
	SnapshotTimeRemaining                                         time.Duration
	DamagedReplicas, ReplacedNodes                                int
	ReplicasReplaced                                              int64
	DiskAlarm                                                     bool
	RaftLogRetainedBytes                                          int64
}
