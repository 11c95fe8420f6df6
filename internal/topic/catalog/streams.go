package catalog

import (
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// HasStreams reports whether the topic is a table of event streams. That never changes.
func (t *Topic) HasStreams() bool { return t.Streams() != nil }

// Streams returns the format of the topic's event streams, or nil.
func (t *Topic) Streams() *streamkey.Format { return t.state.Load().streams }

// checkStreams returns a ConfigError for a change that would expose events to other writes, or take other rows for events.
func checkStreams(old, cfg *topicconfig.Config) error {
	was, is := old.BareKeyShape(), cfg.BareKeyShape()
	switch {
	case !old.HasStreams() && cfg.HasStreams():
		return &engine.ConfigError{Property: topicconfig.KeyShapeProperty, Value: is, Rule: "is that of event streams, which need a new topic"}
	case !old.HasStreams():
		return nil
	case !cfg.Table:
		return &engine.ConfigError{Property: topicconfig.TableProperty, Value: "false", Rule: "must stay true for event streams"}
	case !cfg.HasStreams() || !keyshape.Compatible(was, is):
		return &engine.ConfigError{Property: topicconfig.KeyShapeProperty, Value: is, Rule: "must stay " + was + " for event streams"}
	}
	return nil
}
