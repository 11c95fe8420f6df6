package sasl

import (
	"crypto/rand"
	"crypto/subtle"
	"encoding/base64"
	"errors"
	"fmt"
	"hash"
	"strconv"
	"strings"

	"github.com/leatlog/leat/internal/auth/access"
)

// Client is the client's side of one login by SCRAM. It also makes sure that the server knows the
// user's keys.
type Client struct {
	hash           func() hash.Hash
	user, password string
	nonce          string
	step           int
	firstBare      string
	signature      []byte // that the server has to show
}

// NewClient returns one that has not begun. The mechanism is one of SCRAM.
func NewClient(mechanism, user, password string) (*Client, error) {
	h := hashOf(mechanism)
	if h == nil {
		return nil, errMechanism(mechanism)
	}
	return &Client{hash: h, user: user, password: password, nonce: rand.Text()}, nil
}

// NewNodeClient returns one by which a node of a cluster logs in to another, with the mechanism
// ScramSHA256. The secret is that of the Book.
func NewNodeClient(secret string) (*Client, error) {
	return NewClient(ScramSHA256, access.NodesUser, secret)
}

// Next returns what to send for what the server answered: nil at first. done is true when nothing is
// to be sent any more, and the client is logged in.
func (c *Client) Next(answer []byte) (message []byte, done bool, err error) {
	c.step++
	switch c.step {
	case 1:
		c.firstBare = "n=" + writeName(c.user) + ",r=" + c.nonce
		return []byte("n,," + c.firstBare), false, nil
	case 2:
		message, err = c.prove(string(answer))
		return message, false, err
	case 3:
		shown, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(string(answer), "v="))
		if err != nil || subtle.ConstantTimeCompare(shown, c.signature) != 1 {
			return nil, false, errors.New("the server does not know the keys of the user that it let in")
		}
		return nil, true, nil
	}
	return nil, false, errors.New("the login by SCRAM has ended")
}

// prove answers the challenge.
func (c *Client) prove(challenge string) ([]byte, error) {
	parts := strings.Split(challenge, ",")
	if len(parts) < 3 || !strings.HasPrefix(parts[0], "r="+c.nonce) || !strings.HasPrefix(parts[1], "s=") || !strings.HasPrefix(parts[2], "i=") {
		return nil, errors.New("the server's challenge is not of SCRAM, or not for this client")
	}
	salt, err := base64.StdEncoding.DecodeString(parts[1][2:])
	if err != nil {
		return nil, errors.New("the salt in the server's challenge is malformed")
	}
	iterations, err := strconv.Atoi(parts[2][2:])
	if err != nil || iterations < IterationsMin || iterations > IterationsMax {
		return nil, fmt.Errorf("the server's challenge does not ask for %d to %d iterations", IterationsMin, IterationsMax)
	}
	salted, err := saltPassword(c.hash, c.password, salt, iterations)
	if err != nil {
		return nil, err
	}
	clientKey := mac(c.hash, salted, "Client Key")
	last := "c=" + base64.StdEncoding.EncodeToString([]byte("n,,")) + "," + parts[0]
	signed := c.firstBare + "," + challenge + "," + last
	c.signature = mac(c.hash, mac(c.hash, salted, "Server Key"), signed)
	proof := mac(c.hash, digest(c.hash, clientKey), signed)
	subtle.XORBytes(proof, proof, clientKey)
	return []byte(last + ",p=" + base64.StdEncoding.EncodeToString(proof)), nil
}
