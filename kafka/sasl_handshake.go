package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// saslHandshake selects a SASL mechanism. Without Options.Access it responds like a Kafka listener
// without SASL, so that clients configured for SASL report the error and stop instead of
// reconnecting in a loop.
func saslHandshake(_ context.Context, c *conn, req *kmsg.SASLHandshakeRequest) kmsg.Response {
	resp := kmsg.NewPtrSASLHandshakeResponse()
	if c.server.auth == nil {
		resp.ErrorCode = int16(IllegalSASLState)
		return resp
	}
	resp.ErrorCode = int16(c.selectMechanism(req.Mechanism, req.Version))
	resp.SupportedMechanisms = c.server.auth.mechanisms()
	return resp
}
