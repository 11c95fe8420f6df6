package rpc

import (
	"errors"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
)

// Error is an error from another node. Kind is a key of wireErrors, or "".
type Error struct {
	Kind string `json:"kind,omitempty"`
	Text string `json:"text"`
}

// wireErrors lists the errors that keep their identity on another node. No error matches two of them.
var wireErrors = map[string]error{
	"no-state":        sharetype.ErrNoState,
	"fenced-epoch":    queue.ErrFencedEpoch,
	"invalid-ack":     queue.ErrInvalidAck,
	"not-acquired":    queue.ErrNotAcquired,
	"held":            queue.ErrHeld,
	"producer-epoch":  storetype.ErrInvalidProducerEpoch,
	"corrupt":         storetype.ErrCorrupt,
	"out-of-range":    engine.ErrOffsetOutOfRange,
	"group-not-found": coordinator.ErrGroupNotFound,
	"group-max-size":  coordinator.ErrGroupMaxSize,
	"non-empty-group": coordinator.ErrNonEmptyGroup,
	"unknown-topic":   coordinator.ErrUnknownTopicOrPartition,
	"invalid-group":   coordinator.ErrInvalidGroupID,
	"invalid-request": coordinator.ErrInvalidRequest,
}

// EncodeError returns nil for nil.
func EncodeError(err error) *Error {
	if err == nil {
		return nil
	}
	for kind, known := range wireErrors {
		if errors.Is(err, known) {
			return &Error{kind, err.Error()}
		}
	}
	return &Error{Text: err.Error()}
}

// Decode is the inverse of EncodeError.
func (e *Error) Decode() error {
	if e == nil {
		return nil
	}
	return e
}

func (e *Error) Error() string { return e.Text }

func (e *Error) Unwrap() error { return wireErrors[e.Kind] }
