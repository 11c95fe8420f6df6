package kafkabackend

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/coordinator/txn"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue/jobadmin"
	"github.com/leatlog/leat/internal/queue/schedule"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/topic/topicconfig"
)

// codes maps sentinel errors to Kafka error codes. The first match wins.
var codes = []struct {
	err  error
	code kafkatype.Code
}{
	{engine.ErrUnknownTopic, kafkatype.UnknownTopicOrPartition},
	{engine.ErrUnknownPartition, kafkatype.UnknownTopicOrPartition},
	{engine.ErrTopicDeleted, kafkatype.UnknownTopicOrPartition},
	{engine.ErrTopicExists, kafkatype.TopicAlreadyExists},
	{engine.ErrTooFewNodes, kafkatype.InvalidReplicationFactor},
	{engine.ErrNotEnoughReplicas, kafkatype.NotEnoughReplicas},
	{engine.ErrOffsetOutOfRange, kafkatype.OffsetOutOfRange},
	{produce.ErrRecordTooLarge, kafkatype.MessageTooLarge},
	{produce.ErrInvalidRecord, kafkatype.InvalidRecord},
	{coordinator.ErrShareUnsupported, kafkatype.UnsupportedVersion},
	{jobadmin.ErrJobState, kafkatype.InvalidRecordState},
	{jobadmin.ErrActionLimit, kafkatype.InvalidRecordState},
	{schedule.ErrUnknownSchedule, kafkatype.ResourceNotFound},
	{engine.ErrReadOnly, kafkatype.PolicyViolation},
	{storetype.ErrFailed, kafkatype.StorageError},
	{storetype.ErrCorrupt, kafkatype.StorageError},
	{engine.ErrClosed, kafkatype.StorageError},
}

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
