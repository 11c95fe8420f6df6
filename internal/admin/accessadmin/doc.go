// Package accessadmin asks brokers about users, rules and quotas, and changes them, by Kafka's protocol:
// for the command line and the console.
package accessadmin

import (
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/wire"
)

// Refusal is an error of a broker's, with what it says about it.
type Refusal struct {
	Err     error // of package kerr
	Message string
}

// Error implements error.
func (r *Refusal) Error() string {
	if r.Message == "" {
		return r.Err.Error()
	}
	return r.Err.Error() + " (" + r.Message + ")"
}

// Unwrap returns the error without the message.
func (r *Refusal) Unwrap() error { return r.Err }

// refusal returns nil for no error.
func refusal(code int16, message *string) error {
	if err := kerr.ErrorForCode(code); err != nil {
		return &Refusal{err, wire.String(message)}
	}
	return nil
}
