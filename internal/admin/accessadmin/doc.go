// Package accessadmin lists and changes users, ACLs and quotas over the Kafka protocol. The CLI and
// the console share it.
package accessadmin

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/wire"
)

// BrokerError is a Kafka error code with the broker's message.
type BrokerError struct {
	Err     error // from package kerr
	Message string
}

// Error implements error.
func (r *BrokerError) Error() string {
	if r.Message == "" {
		return r.Err.Error()
	}
	return r.Err.Error() + " (" + r.Message + ")"
}

// Unwrap returns the error without the message.
func (r *BrokerError) Unwrap() error { return r.Err }

// brokerError returns a *BrokerError, or nil if code is 0.
func brokerError(code int16, message *string) error {
	if err := kerr.ErrorForCode(code); err != nil {
		return &BrokerError{err, wire.String(message)}
	}
	return nil
}
