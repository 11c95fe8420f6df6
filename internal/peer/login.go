package peer

import (
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/auth/sasl"
)

// errNoSecret passes: a node hears of the secret with the metadata.
var errNoSecret = errors.New("the peer wants a login, and this node does not know the cluster's secret yet")

// login shows a peer that wants to know that this is a node of its cluster. Both sides prove that
// they know the secret, and neither tells it.
func (c *conn) login() error {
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
	client, err := sasl.NewNodeClient(secret)
	if err != nil {
		return err
	}
	hello := kmsg.NewPtrSASLHandshakeRequest()
	hello.Version, hello.Mechanism = 1, sasl.ScramSHA256
	answer, err := c.exchange(hello)
	if err != nil {
		return err
	}
	if code := answer.(*kmsg.SASLHandshakeResponse).ErrorCode; code != 0 {
		return c.refused(kmsg.SASLHandshake, code)
	}
	var told []byte
	for {
		message, done, err := client.Next(told)
		if err != nil || done {
			return err
		}
		req := kmsg.NewPtrSASLAuthenticateRequest()
		req.SASLAuthBytes = message
		if answer, err = c.exchange(req); err != nil {
			return err
		}
		resp := answer.(*kmsg.SASLAuthenticateResponse)
		if resp.ErrorCode != 0 {
			return c.refused(kmsg.SASLAuthenticate, resp.ErrorCode)
		}
		told = resp.SASLAuthBytes
	}
}
