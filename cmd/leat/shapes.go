package main

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/table/keyshape"
)

// topicShapes has the shapes of the topics whose records a command prints.
type topicShapes map[string]adminclient.Shapes

// loadShapes adds the topics that shapes lacks.
func (a *app) loadShapes(ctx context.Context, client *kgo.Client, shapes topicShapes, topics ...string) (err error) {
	for _, topic := range topics {
		if _, known := shapes[topic]; !known && err == nil {
			shapes[topic], err = adminclient.TopicShapes(ctx, client, topic, a.client.timeout)
			a.warnOfTotals(shapes[topic])
		}
	}
	return err
}

// warnOfTotals warns before a command prints the rows of an aggregate that is half built or has stopped.
func (a *app) warnOfTotals(shapes adminclient.Shapes) {
	if shapes.Notice != "" {
		a.warn(errors.New("the totals may not be current: " + shapes.Notice))
	}
}

// shapeTopic returns the topic whose shapes a record has: for a dead letter, the one that it came from.
func shapeTopic(r *kgo.Record) string {
	for _, h := range r.Headers {
		if h.Key == leat.DeadLetterTopicHeader {
			return string(h.Value)
		}
	}
	return r.Topic
}

// texts returns the fields key_text and value_text of JSON output. Commands convert them back to the same bytes.
func (s topicShapes) texts(topic string, key, value []byte) (keyText, valueText string) {
	return shapedText(s[topic].Key, key), shapedText(s[topic].Value, value)
}

// shapedText returns a key or value by its shape, or "" if it is null or the shape does not convert it.
func shapedText(shape keyshape.Shape, b []byte) string {
	if b == nil || !shape.Converts() {
		return ""
	}
	return shape.Format(b)
}

// shown returns a key and a value as text output has them.
func (s topicShapes) shown(topic string, key, value []byte) (shownKey, shownValue []byte) {
	if text := shapedText(s[topic].Key, key); text != "" {
		key = []byte(text)
	}
	if text := s[topic].ValueText(value); text != nil {
		value = text
	}
	return key, value
}

// checkKey returns a UsageError if there are topics, but none whose key shape accepts the text of --key.
func (s topicShapes) checkKey(text string) (invalid error) {
	for _, topic := range slices.Sorted(maps.Keys(s)) {
		err := s[topic].CheckKey(text)
		if err == nil {
			return nil
		}
		invalid = cli.Usagef("--key %q %w", text, err)
	}
	return invalid
}
