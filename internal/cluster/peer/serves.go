package peer

import (
	"bufio"
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// Serves reports whether the peer at addr currently supports an API. It uses a separate connection,
// without SASL authentication.
func (p *Pool) Serves(ctx context.Context, addr string, api kmsg.Key) (bool, error) {
	c, err := dial(ctx, &link{node: &node{pool: p}}, addr, false)
	if err != nil {
		return false, err
	}
	hangUp := func() { _ = c.raw.Close() } // may be called twice
	defer hangUp()
	defer context.AfterFunc(ctx, hangUp)()
	c.in = bufio.NewReader(c.net)
	if err := c.negotiate(); err != nil {
		return false, dialError(ctx, "negotiating API versions", err)
	}
	_, served := c.served[int16(api)]
	return served, nil
}
