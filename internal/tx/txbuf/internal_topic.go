package txbuf

import (
	"context"

	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topic/produce"
)

// AddInternal is Add for an internal topic, which the Host does not look up.
func (u *Buffer) AddInternal(ctx context.Context, topic *produce.Topic, r *engine.Record) error {
	u.topics[r.Topic] = produce.NewTarget(topic)
	defer delete(u.topics, r.Topic) // the program's transactions reuse the Buffer
	return u.Add(ctx, r)
}
