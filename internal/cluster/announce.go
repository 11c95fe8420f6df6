package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/cluster/routing"
	"github.com/leatlog/leat/raftmeta"
)

// announceTimeout bounds how long a silent node delays the next announcement.
const announceTimeout = 250 * time.Millisecond

// announceLeaders sends this node's leaderships to the nodes without a replica whenever it is
// elected, until the node closes. A node that misses them learns them from its next heartbeat.
func (c *Node) announceLeaders() {
	for {
		select {
		case <-c.elected:
		case <-c.ctx.Done():
			return
		}
		ctx, cancel := context.WithTimeout(c.ctx, announceTimeout)
		img, led := c.machine.Image(), c.leaders.Led(c.self)
		var all sync.WaitGroup
		for b := range img.Brokers() {
			news := slices.DeleteFunc(slices.Clone(led), func(l routing.Leadership) bool {
				s := img.Shard(l.Shard)
				return s == nil || slices.ContainsFunc(s.Replicas, func(r raftmeta.Replica) bool { return r.Node == b.ID })
			})
			if b.ID == c.self || !b.Live() || len(news) == 0 {
				continue
			}
			all.Go(func() {
				if _, err := askJSON[awaitReply](ctx, c.transport, b.RaftAddr, callAwait, awaitRequest{Leaders: news}); err != nil {
					c.logger.Debug("announcing leaderships failed", "peer", b.ID, "err", err)
				}
			})
		}
		all.Wait()
		cancel()
	}
}
