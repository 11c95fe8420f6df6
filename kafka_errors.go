package leat

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/catalog"
	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/topicconfig"
	"github.com/leatlog/leat/kafka"
)

// kafkaCodes maps sentinel errors to Kafka error codes. The first match wins.
var kafkaCodes = []struct {
	err  error
	code kafka.Code
}{
	{ErrUnknownTopic, kafka.UnknownTopicOrPartition},
	{ErrUnknownPartition, kafka.UnknownTopicOrPartition},
	{ErrTopicDeleted, kafka.UnknownTopicOrPartition},
	{ErrTopicExists, kafka.TopicAlreadyExists},
	{ErrTooFewNodes, kafka.InvalidReplicationFactor},
	{ErrNotEnoughReplicas, kafka.NotEnoughReplicas},
	{ErrOffsetOutOfRange, kafka.OffsetOutOfRange},
	{ErrRecordTooLarge, kafka.MessageTooLarge},
	{ErrInvalidRecord, kafka.InvalidRecord},
	{ErrNoTransactions, kafka.InvalidConfig}, // when creating a table
	{coordinator.ErrShareUnsupported, kafka.UnsupportedVersion},
	{ErrStorageFailed, kafka.StorageError},
	{ErrCorrupt, kafka.StorageError},
	{ErrClosed, kafka.StorageError},
}

func (b *kafkaBackend) Code(err error) kafka.Code {
	if err == nil {
		return kafka.None
	}
	var name *InvalidNameError
	var config *ConfigError
	switch {
	case errors.Is(err, coordinator.ErrNotAvailable), errors.Is(err, txn.ErrNotAvailable):
		return kafka.CoordinatorNotAvailable // regardless of the cause, such as a context error
	case errors.As(err, &name) && name.Kind == "group":
		return kafka.InvalidGroupID
	case name != nil:
		return kafka.InvalidTopic
	case errors.As(err, &config) && config.Property == "partitions":
		return kafka.InvalidPartitions
	case config != nil:
		return kafka.InvalidConfig
	}
	if code, known := kafka.CodeOf(err); known {
		return code
	}
	for _, codes := range [...][]engine.ErrorCode{engine.GroupCodes, engine.TransactionCodes} {
		for _, c := range codes {
			if errors.Is(err, c.Err) {
				return c.Code
			}
		}
	}
	for _, c := range kafkaCodes {
		if errors.Is(err, c.err) {
			return c.code
		}
	}
	return kafka.UnknownServerError
}

// Text returns the message for err. For the most common admin errors it uses Kafka's wording,
// because programs match on it.
func (b *kafkaBackend) Text(err error) string {
	var about *engine.TopicError
	var name *InvalidNameError
	var config *ConfigError
	switch {
	case errors.As(err, &name) && name.Kind == "topic" && public(catalog.ValidateTopicName(name.Name)) != nil:
		return "Topic name is invalid: " + catalog.KafkaNameRule(name.Name)
	case errors.As(err, &config) && config.Property != "partitions":
		if unknown := topicconfig.CheckName(config.Property, config.Value); unknown != nil && !errors.Is(err, ErrUnusedProperty) {
			return "Unknown topic config name: " + config.Property
		}
		return invalidValueText(config)
	case !errors.As(err, &about):
	case errors.Is(err, ErrTopicExists):
		return fmt.Sprintf("Topic '%s' already exists.", about.Topic)
	case errors.Is(err, ErrUnknownTopic), errors.Is(err, ErrTopicDeleted):
		return fmt.Sprintf("The topic '%s' does not exist.", about.Topic)
	}
	return err.Error()
}

func invalidValueText(e *ConfigError) string {
	return fmt.Sprintf("Invalid value %s for configuration %s: %s", e.Value, e.Property, e.Rule)
}
