package kafkabackend

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/kafka"
	"github.com/leatlog/leat/internal/queue/jobadmin"
	"github.com/leatlog/leat/internal/queue/schedule"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// codes maps sentinel errors to Kafka error codes. The first match wins.
var codes = []struct {
	err  error
	code kafka.Code
}{
	{engine.ErrUnknownTopic, kafka.UnknownTopicOrPartition},
	{engine.ErrUnknownPartition, kafka.UnknownTopicOrPartition},
	{engine.ErrTopicDeleted, kafka.UnknownTopicOrPartition},
	{engine.ErrTopicExists, kafka.TopicAlreadyExists},
	{engine.ErrTooFewNodes, kafka.InvalidReplicationFactor},
	{engine.ErrNotEnoughReplicas, kafka.NotEnoughReplicas},
	{engine.ErrOffsetOutOfRange, kafka.OffsetOutOfRange},
	{produce.ErrRecordTooLarge, kafka.MessageTooLarge},
	{produce.ErrInvalidRecord, kafka.InvalidRecord},
	{coordinator.ErrShareUnsupported, kafka.UnsupportedVersion},
	{jobadmin.ErrJobState, kafka.InvalidRecordState},
	{jobadmin.ErrActionLimit, kafka.InvalidRecordState},
	{schedule.ErrUnknownSchedule, kafka.ResourceNotFound},
	{engine.ErrReadOnly, kafka.PolicyViolation},
	{storetype.ErrFailed, kafka.StorageError},
	{storetype.ErrCorrupt, kafka.StorageError},
	{engine.ErrClosed, kafka.StorageError},
}

func (b *backend) Code(err error) kafka.Code {
	if err == nil {
		return kafka.None
	}
	var name *engine.InvalidNameError
	var config *engine.ConfigError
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
	for _, list := range [...][]engine.ErrorCode{engine.GroupCodes, engine.TransactionCodes} {
		for _, c := range list {
			if errors.Is(err, c.Err) {
				return c.Code
			}
		}
	}
	for _, c := range codes {
		if errors.Is(err, c.err) {
			return c.code
		}
	}
	return kafka.UnknownServerError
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
