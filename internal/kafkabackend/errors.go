package kafkabackend

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/errortable"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

func (b *backend) Code(err error) kafkatype.Code {
	if err == nil {
		return kafkatype.None
	}
	var name *engine.InvalidNameError
	var config *engine.ConfigError
	switch {
	case errors.Is(err, coordinator.ErrNotAvailable), errors.Is(err, txn.ErrNotAvailable):
		return kafkatype.CoordinatorNotAvailable // regardless of the cause, such as a context error
	case errors.As(err, &name) && name.Kind == "group":
		return kafkatype.InvalidGroupID
	case name != nil:
		return kafkatype.InvalidTopic
	case errors.As(err, &config) && config.Property == "partitions":
		return kafkatype.InvalidPartitions
	case config != nil:
		return kafkatype.InvalidConfig
	}
	if code, known := kafkatype.CodeOf(err); known {
		return code
	}
	if code, found := errortable.CodeOf(err, errortable.Groups, errortable.Transactions, errortable.Log, errortable.Store); found {
		return code
	}
	return kafkatype.UnknownServerError
}

// Text returns the message for err. For the most common admin errors it uses Kafka's wording,
// because programs match on it.
func (b *backend) Text(err error) string {
	var about *engine.TopicError
	var name *engine.InvalidNameError
	var config *engine.ConfigError
	switch {
	case errors.As(err, &name) && name.Kind == "topic" && catalog.ValidateTopicName(name.Name) != nil:
		return "Topic name is invalid: " + catalog.KafkaNameRule(name.Name)
	case errors.As(err, &config) && config.Property != "partitions":
		if config.Rule == topicconfig.RuleUnknown {
			return "Unknown topic config name: " + config.Property
		}
		return invalidValueText(config)
	case !errors.As(err, &about):
	case errors.Is(err, engine.ErrTopicExists):
		return fmt.Sprintf("Topic '%s' already exists.", about.Topic)
	case errors.Is(err, engine.ErrUnknownTopic), errors.Is(err, engine.ErrTopicDeleted):
		return fmt.Sprintf("The topic '%s' does not exist.", about.Topic)
	}
	return err.Error()
}

func invalidValueText(e *engine.ConfigError) string {
	return fmt.Sprintf("Invalid value %s for configuration %s: %s", e.Value, e.Property, e.Rule)
}
