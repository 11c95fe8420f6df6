package leat

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// keyShapeTimeout bounds how long OpenTable waits to store a shape. The table opens without it.
const keyShapeTimeout = 2 * time.Second

// withShapes returns the config that creates a topic with the shapes of its keys and values.
func (c TopicConfig) withShapes(key, value string) TopicConfig {
	inner := topicconfig.Config{Texts: c.texts}
	inner.SetKeyShape(key)
	inner.SetValueShape(value)
	c.texts = inner.Texts
	return c
}

// adoptKeyShape makes shape that of a topic's keys, or returns a *ConfigError if the topic has an incompatible one. It only
// logs a failure to store the shape. shape is "" for a codec without one, and replace is TopicConfig.ReplaceKeyShape.
func (in *instance) adoptKeyShape(ctx context.Context, t *Topic, shape, replace string) error {
	stored := topicOf(t).Given().KeyShape()
	next, conflict := nextKeyShape(stored, shape, replace)
	if conflict != nil {
		return topicError(t.Name(), conflict)
	}
	if next == stored || in.cfg.ReadOnly {
		return nil
	}
	err := in.alterBriefly(ctx, t, func(cfg *topicconfig.Config) error {
		// Two programs with different keys can both find the table without a shape. The later one sees the other's here.
		next, conflict := nextKeyShape(cfg.KeyShape(), shape, replace)
		if conflict == nil {
			cfg.SetKeyShape(next)
		}
		return conflict
	})
	if err == nil {
		return nil
	}
	rejected, ok := errors.AsType[*ConfigError](err)
	if ok && rejected.Property == keyShapeField {
		return topicError(t.Name(), rejected)
	}
	// A dialed Log may lack the permission, a cluster may lack its quorum, and a disk may be
	// full. The program could use the table in all of these cases before shapes were stored.
	in.cfg.Logger.Warn("storing the key shape of a table failed", "topic", t.Name(), "shape", shape, "err", err)
	return nil
}

// keyShapeField is the Property of the ConfigError for an incompatible shape.
const keyShapeField = "keys"

// nextKeyShape returns the shape that a table has after a codec has opened it.
func nextKeyShape(stored, shape, replace string) (string, error) {
	switch {
	case stored == "" || stored == replace:
		return shape, nil
	case shape == "":
		return stored, nil
	case keyshape.Compatible(stored, shape):
		return shape, nil // with the current names, so that a later reordering of them is detected
	}
	return "", &ConfigError{Property: keyShapeField, Value: shape, Rule: fmt.Sprintf("must have the stored key shape %q, or the codec would miss "+
		"or misread the records: copy them to a new topic or table, or set TopicConfig.ReplaceKeyShape to the stored shape if no record has such a key", stored)}
}

// alterBriefly alters a topic, but leaves the caller at least half of its time.
func (in *instance) alterBriefly(ctx context.Context, t *Topic, alter func(*topicconfig.Config) error) error {
	if in.admin.LacksQuorum() {
		return ErrNoQuorum
	}
	timeout := keyShapeTimeout
	deadline, ok := ctx.Deadline()
	if ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return in.admin.Alter(ctx, topicOf(t), alter, false)
}
