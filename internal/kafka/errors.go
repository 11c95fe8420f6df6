package kafka

import (
	"errors"
	"math"
	"strings"

	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
)

// batchCode returns the Kafka error code for an error about a produced batch.
func (c *conn) batchCode(err error) kafkatype.Code {
	switch {
	case errors.Is(err, recordbatch.ErrCorrupt):
		return kafkatype.CorruptMessage
	case errors.Is(err, recordbatch.ErrUnsupportedMagic):
		return kafkatype.UnsupportedForMessageFormat
	case errors.Is(err, recordbatch.ErrUnsupportedCodec):
		return kafkatype.UnsupportedCompressionType
	case errors.Is(err, recordbatch.ErrInvalidRecord):
		return kafkatype.InvalidRecord
	case errors.Is(err, recordbatch.ErrInvalidTimestamp):
		return kafkatype.InvalidTimestamp
	case errors.Is(err, recordbatch.ErrTooLarge), errors.Is(err, recordbatch.ErrDecompressedTooLarge):
		return kafkatype.MessageTooLarge
	case errors.Is(err, storetype.ErrOutOfOrderSequence):
		return kafkatype.OutOfOrderSequenceNumber
	case errors.Is(err, storetype.ErrInvalidProducerEpoch):
		return kafkatype.InvalidProducerEpoch
	case errors.Is(err, storetype.ErrInvalidTransactionState), errors.Is(err, storetype.ErrTransactionEnded):
		return kafkatype.InvalidTxnState
	}
	return c.code(err)
}

// code returns the Kafka error code for a backend or store error.
func (c *conn) code(err error) kafkatype.Code {
	if code, known := kafkatype.CodeOf(err); known {
		return code
	}
	switch {
	case errors.Is(err, storetype.ErrPartitionDropped):
		return kafkatype.UnknownTopicOrPartition
	case errors.Is(err, storetype.ErrShardImporting): // transient, on a follower
		return kafkatype.ReplicaNotAvailable
	case errors.Is(err, storetype.ErrDiskFull), errors.Is(err, storetype.ErrFailed), errors.Is(err, storetype.ErrCorrupt), errors.Is(err, storetype.ErrClosed),
		errors.Is(err, storetype.ErrRemote):
		return kafkatype.StorageError
	}
	if _, ok := errors.AsType[*storetype.OffsetOutOfRangeError](err); ok {
		return kafkatype.OffsetOutOfRange
	}
	return c.server.backend.Code(err)
}

// describe returns the error code and message to send for err, which may be nil.
func (c *conn) describe(err error) (code int16, text *string) {
	if err == nil {
		return 0, nil
	}
	s := c.server.backend.Text(err)
	if len(s) > math.MaxInt16 { // it quotes a long name or value
		s = strings.ToValidUTF8(s[:math.MaxInt16], "")
	}
	return int16(c.code(err)), &s
}
