package peer

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/access/sasl"
)

// errNoSecret is transient: a node receives the secret with the metadata.
var errNoSecret = errors.New("peer requires authentication, but this node has not received the cluster secret yet")

// authenticate performs SASL authentication as a cluster node, if the peer requires it. Both sides
// prove that they know the secret, without revealing it.
func (c *conn) authenticate() error {
	if _, wanted := c.served[int16(kmsg.SASLAuthenticate)]; !wanted {
		return nil
	}
	secret := ""
	if f := c.link.node.pool.cfg.Secret; f != nil {
		secret = f()
	}
	if secret == "" {
		return errNoSecret
	}
	client, message, err := scram.Auth{User: access.NodesUser, Pass: secret}.AsSha256Mechanism().Authenticate(context.Background(), c.addr)
	if err != nil {
		return err
	}
	hello := kmsg.NewPtrSASLHandshakeRequest()
	hello.Version, hello.Mechanism = 1, sasl.ScramSHA256
	response, err := c.exchange(hello)
	if err != nil {
		return err
	}
	if code := response.(*kmsg.SASLHandshakeResponse).ErrorCode; code != 0 {
		return c.setupError(kmsg.SASLHandshake, code)
	}
	for {
		req := kmsg.NewPtrSASLAuthenticateRequest()
		req.SASLAuthBytes = message
		response, err = c.exchange(req)
		if err != nil {
			return err
		}
		resp := response.(*kmsg.SASLAuthenticateResponse)
		if resp.ErrorCode != 0 {
			return c.setupError(kmsg.SASLAuthenticate, resp.ErrorCode)
		}
		var done bool
		done, message, err = client.Challenge(resp.SASLAuthBytes)
		if err != nil || done {
			return err
		}
	}
}
