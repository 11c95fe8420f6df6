package waiting

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"
)

// TimeoutHint is the advice for a timeout whose cause is unknown.
const TimeoutHint = "increase --timeout to wait longer"

// ErrTimedOut is wrapped in the cause of a context that --timeout has cancelled.
var ErrTimedOut = errors.New("did not respond")

// IsTimeout reports whether the command has stopped waiting for a broker.
func IsTimeout(err error) bool {
	return errors.Is(err, ErrTimedOut) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// StallError is returned when the brokers stop acknowledging records. kgo would retry some errors
// forever.
type StallError struct {
	Topic string
	Limit time.Duration
}

func (e *StallError) Error() string {
	return fmt.Sprintf("topic %q: no record was acknowledged for %v", e.Topic, e.Limit)
}
