package scenario

import (
	"context"
	"fmt"
	"io"
	"os"
)

// killedTransaction is the number of the transaction during which the driver kills the program.
const killedTransaction = 5

// Copier is a Client whose library supports transactions.
type Copier interface {
	// Copy runs a consume-transform-produce loop in a classic group, as the library's documentation
	// shows. Each transaction copies about a hundred records and commits their offsets. Copy
	// commits the transaction if end returns true and aborts it otherwise. The group name is also
	// the transactional ID. Copy returns only on failure.
	Copy(ctx context.Context, group, from, to string, end func() (commit bool)) error
}

// transactions copies a topic. The driver creates both topics, verifies the copy and terminates the
// program.
func (r *runner) transactions(ctx context.Context, topic string) error {
	c, ok := r.client.(Copier)
	if !ok {
		return NotApplicable("the library has no transactions")
	}
	n := 0
	return c.Copy(ctx, topic, topic, topic+"-out", func() bool {
		n++
		if n == killedTransaction {
			fmt.Fprintf(r.out, "@ progress %d\n", n)
			if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
				fmt.Fprintln(r.out, "standard input:", err)
			}
		}
		return n%3 != 0
	})
}
