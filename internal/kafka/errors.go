package kafka

import (
	"errors"
	"math"
	"strings"

	"github.com/leatlog/leat/internal/engine/errortable"
	"github.com/leatlog/leat/internal/engine/kafkatype"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// batchCode returns the Kafka error code for an error about a produced batch.
func (c *conn) batchCode(err error) kafkatype.Code {
	if code, found := errortable.CodeOf(err, errortable.Batches); found {
		return code
	}
	return c.code(err)
}

// code returns the Kafka error code for a backend or store error.
func (c *conn) code(err error) kafkatype.Code {
	if code, known := kafkatype.CodeOf(err); known {
		return code
	}
	if code, found := errortable.CodeOf(err, errortable.Store); found {
		return code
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
