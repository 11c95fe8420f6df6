// Command leatcluster runs the load of three nodes. It is a program of its own, so that the other has no Raft library.
package main

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/bench/footprint/load"
	"github.com/leatlog/leat/replication"
)

func main() { load.Main(load.System{Cluster: cluster}) }

func cluster(ctx context.Context, dirs, addrs []string) error {
	seeds := make(map[uint64]string)
	for i := range dirs {
		seeds[uint64(i+1)] = addrs[i]
	}
	var nodes errgroup.Group
	for i, dir := range dirs {
		nodes.Go(func() error {
			l, err := leat.Open(ctx, leat.Config{Dir: dir, Cluster: &replication.Config{
				NodeID:     uint64(i + 1),
				RaftAddr:   addrs[i],
				ClientAddr: addrs[len(dirs)+i],
				Seeds:      seeds,
			}})
			if err == nil {
				_, err = l.CreateTopic(ctx, "events", leat.TopicConfig{Partitions: load.Partitions})
			}
			if errors.Is(err, leat.ErrTopicExists) { // another node was first
				return nil
			}
			return err
		})
	}
	return nodes.Wait()
}
