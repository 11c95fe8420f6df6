package main

import (
	"context"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/table/keyshape"
)

// keyShapes has the key shapes of the topics whose keys a command prints.
type keyShapes map[string]keyshape.Shape

// loadShapes adds the topics that shapes lacks.
func (a *app) loadShapes(ctx context.Context, client *kgo.Client, shapes keyShapes, topics ...string) (err error) {
	for _, topic := range topics {
		if _, known := shapes[topic]; !known && err == nil {
			shapes[topic], err = adminclient.KeyShape(ctx, client, topic, a.client.timeout)
		}
	}
	return err
}

// keyTopic returns the topic whose shape a record's key has: for a dead letter, the one that it came from.
func keyTopic(r *kgo.Record) string {
	for _, h := range r.Headers {
		if h.Key == leat.DeadLetterTopicHeader {
			return string(h.Value)
		}
	}
	return r.Topic
}

// text returns a key by its topic's shape, or "" if there is no key or no shape converts it.
func (s keyShapes) text(topic string, key []byte) string {
	if key == nil || !s[topic].Converts() {
		return ""
	}
	return s[topic].Format(key)
}
