package adminclient

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/leatlog/leat/internal/wire/errortext"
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

// Annotate prefixes err with its formatted subject. The broker's message, if there is one, explains the error
// code in err. It returns nil if err is nil.
func Annotate(err error, message, format string, args ...any) error {
	if err == nil {
		return nil
	}
	subject := fmt.Sprintf(format, args...)
	about, rest, found := strings.Cut(message, ": ")
	if found && about != "" && strings.HasSuffix(subject, about) { // the message repeats the subject
		message = rest
	}
	return fmt.Errorf("%s: %w", subject, errortext.Wrap(err, message))
}
