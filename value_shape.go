package leat

import (
	"context"

	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// adoptValueShape makes the shape of the value codec the topic's. A program may change that codec, so unlike a key shape, the
// stored one is replaced and never compared. A failure is only logged, because nothing but the tools needs the shape.
func (t *TypedTopic[K, V]) adoptValueShape(ctx context.Context) {
	// Only an aggregate writes its rows, so a reader's codec says nothing about them.
	if !topicOf(t.topic).Config().Aggregate {
		t.storeValueShape(ctx)
	}
}

func (t *TypedTopic[K, V]) storeValueShape(ctx context.Context) {
	in, shape := instanceOf(t.topic.log), t.values.valueShape()
	// BytesCodec reads any topic, and a codec from NewCodec may wrap the one that has stored the shape.
	unknown := t.values.shape == ""
	if unknown || shape == topicOf(t.topic).Given().ValueShape() || in.cfg.ReadOnly {
		return
	}
	err := in.alterBriefly(ctx, t.topic, func(cfg *topicconfig.Config) error {
		cfg.SetValueShape(shape)
		return nil
	})
	if err != nil {
		in.cfg.Logger.Warn("storing the value shape of a topic failed", "topic", t.topic.Name(), "shape", shape, "err", err)
	}
}
