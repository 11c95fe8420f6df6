package core

import (
	"context"

	"github.com/leatlog/leat/replication"
)

func (c *Core) Ready(t *Topic) bool { return c.ready(t) }

func (c *Core) ServeCall(ctx context.Context, from replication.Peer, kind uint8, body []byte) ([]byte, error) {
	return c.serveCall(ctx, from, kind, body)
}

// BlockAdoption keeps the topic table from following the metadata, until release is called.
func (c *Core) BlockAdoption() (release func()) {
	c.adopting.Lock()
	return c.adopting.Unlock
}
