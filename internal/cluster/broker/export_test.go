package broker

import (
	"context"

	"github.com/leatlog/leat/raftmeta"
)

func (br *Broker) Reassign(ctx context.Context, m *raftmeta.MoveShard, requests []raftmeta.Reassignment) error {
	return br.reassign(ctx, m, requests)
}
