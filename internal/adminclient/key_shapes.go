package adminclient

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/table/keyshape"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

// KeyShapesMax bounds the topics whose shapes a reader asks for because dead letters name them.
const KeyShapesMax = 100

// KeyShape returns the shape by which users type and see the keys of any topic. It is zero if the topic has none,
// if the brokers have no tables, or if the client may neither read nor write the topic.
func KeyShape(ctx context.Context, client *kgo.Client, topic string, timeout time.Duration) (shape keyshape.Shape, err error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	broker, err := liveBroker(ctx, client)
	if err == nil {
		var page tableapi.Page
		page, err = NewTable(client, topic, timeout).ask(ctx, broker, tableapi.Request{Op: tableapi.Check})
		shape, _ = keyshape.Parse(page.Layout.KeyShape)
	}
	hasNone := errors.Is(err, ErrNotTable) || errors.Is(err, ErrNoTables) || errors.Is(err, kerr.UnsupportedVersion) ||
		errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, kerr.InvalidTopicException) || errors.Is(err, kerr.TopicAuthorizationFailed)
	if err == nil || hasNone || LacksAPI(ctx, broker, kmsg.DescribeProducers) {
		return shape, nil
	}
	return shape, fmt.Errorf("reading the key shape of topic %q failed: %w", topic, err)
}
