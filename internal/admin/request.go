package admin

import (
	"context"
	"fmt"
	"time"
)

// HalfOfRest returns a context for a step that may wait for a broker in vain. It ends when half of ctx's
// remaining time has passed, so that the following steps can still run.
func HalfOfRest(ctx context.Context) (context.Context, context.CancelFunc) {
	deadline, ok := ctx.Deadline()
	if !ok {
		return context.WithCancel(ctx)
	}
	return context.WithTimeout(ctx, time.Until(deadline)/2)
}

// Annotate prefixes err with its formatted subject, and appends the broker's message if there is
// one. It returns nil if err is nil.
func Annotate(err error, message, format string, args ...any) error {
	switch {
	case err == nil:
		return nil
	case message != "":
		return fmt.Errorf("%s: %w (%s)", fmt.Sprintf(format, args...), err, message)
	}
	return fmt.Errorf("%s: %w", fmt.Sprintf(format, args...), err)
}
