package kafka

import (
	"context"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// saslAuthenticate processes one SASL message; see authState.
func saslAuthenticate(_ context.Context, c *conn, req *kmsg.SASLAuthenticateRequest) kmsg.Response {
	resp := kmsg.NewPtrSASLAuthenticateResponse()
	var err error = &Error{IllegalSASLState, "SaslAuthenticate request received after successful authentication"}
	if c.login.stage == stageAuthenticating {
		resp.SASLAuthBytes, err = c.authenticate(req.SASLAuthBytes)
	}
	if err != nil {
		text := err.Error()
		resp.ErrorCode, resp.ErrorMessage = int16(SASLAuthenticationFailed), &text
		if code, known := CodeOf(err); known {
			resp.ErrorCode = int16(code)
		}
		return resp
	}
	resp.SessionLifetimeMillis = c.sessionLeft().Milliseconds()
	return resp
}
