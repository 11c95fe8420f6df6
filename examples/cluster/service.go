package main

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication"
)

// NodeConfig is the startup configuration of a service process.
type NodeConfig struct {
	Dir     string
	Node    uint64
	Raft    string            // address for Raft traffic
	Client  string            // address for Kafka clients and requests from peers
	Seeds   map[uint64]string // Raft addresses of the initial nodes
	Join    bool              // join an existing cluster
	Alone   bool              // run standalone
	Verbose bool
}

// service is the application that each process runs. Its Log is a cluster node, but only open needs
// to know that.
type service struct {
	log   *leat.Log
	files []sourceFile
	acks  *acks
}

// open opens the Log and, unless it is standalone, blocks until the node has joined the cluster.
func open(ctx context.Context, cfg *NodeConfig) (*service, error) {
	files, err := loadSource()
	if err != nil {
		return nil, err
	}
	level := slog.LevelError
	if cfg.Verbose {
		level = slog.LevelDebug
	}
	config := leat.Config{
		Dir:    cfg.Dir,
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: level})).With("node", cfg.Node),
	}
	if !cfg.Alone { // a formerly standalone directory becomes the first node and keeps its data
		config.Cluster = &replication.Config{
			NodeID:     cfg.Node,
			RaftAddr:   cfg.Raft,
			ClientAddr: cfg.Client,
			Seeds:      cfg.Seeds,
			Join:       cfg.Join,
		}
	}
	log, err := leat.Open(ctx, config)
	if err != nil {
		return nil, err
	}
	return &service{log: log, files: files, acks: newAcks()}, nil
}

// createTopic creates the topic.
func (s *service) createTopic(ctx context.Context) error {
	_, err := s.log.CreateTopic(ctx, topicName, leat.TopicConfig{Partitions: partitions})
	return err
}

// awaitReplicas blocks until every partition has three replicas. The cluster adds them
// automatically.
func (s *service) awaitReplicas(ctx context.Context) error {
	look := time.NewTicker(20 * time.Millisecond)
	defer look.Stop()
	for {
		info, err := s.log.ClusterInfo(ctx)
		if err != nil {
			return err
		}
		all := true
		for _, shard := range info.Shards {
			all = all && len(shard.Replicas) == replicas && !shard.Moving
		}
		if all {
			return nil
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// leaders waits until every partition has a leader other than the given node, and returns the
// leaders.
func (s *service) leaders(ctx context.Context, not uint64) ([]uint64, error) {
	look := time.NewTicker(20 * time.Millisecond)
	defer look.Stop()
	for {
		leaders, err := s.currentLeaders(ctx)
		if err != nil {
			return nil, err
		}
		all := true
		for _, n := range leaders {
			all = all && n != 0 && n != not
		}
		if all {
			return leaders, nil
		}
		select {
		case <-look.C:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (s *service) currentLeaders(ctx context.Context) ([]uint64, error) {
	t, err := s.log.Topic(ctx, topicName)
	if err != nil {
		return nil, err
	}
	infos, err := t.PartitionInfos(ctx)
	leaders := make([]uint64, len(infos))
	for i, p := range infos {
		leaders[i] = p.Leader
	}
	return leaders, err
}
