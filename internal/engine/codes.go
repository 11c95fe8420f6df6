package engine

import (
	"errors"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// MarkerError attaches to a marker's error the Kafka error code that other nodes recognize.
func MarkerError(err error) error {
	switch {
	case errors.Is(err, storetype.ErrInvalidProducerEpoch):
		return &kafkatype.Error{Code: kafkatype.InvalidProducerEpoch, Text: err.Error()}
	case errors.Is(err, storetype.ErrCoordinatorFenced):
		return &kafkatype.Error{Code: kafkatype.TransactionCoordinatorFenced, Text: err.Error()}
	}
	return err
}
