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

	"github.com/leatlog/leat/internal/access"
)

// Client is the client side of one SCRAM exchange. It also verifies that the server knows the
// user's keys.
type Client struct {
	hash           func() hash.Hash
	user, password string
	nonce          string
	step           int
	firstBare      string
	signature      []byte // expected server signature
}

// NewClient returns a client for a SCRAM mechanism.
func NewClient(mechanism, user, password string) (*Client, error) {
	h := hashOf(mechanism)
	if h == nil {
		return nil, errMechanism(mechanism)
	}
	return &Client{hash: h, user: user, password: password, nonce: rand.Text()}, nil
}

// NewNodeClient returns a ScramSHA256 client with which a node authenticates to another node.
// secret is the cluster secret; see access.Secret.
func NewNodeClient(secret string) (*Client, error) {
	return NewClient(ScramSHA256, access.NodesUser, secret)
}

// Next takes the server's last message, or nil at the start, and returns the next message to send.
// done is true once the client is authenticated and has nothing more to send.
func (c *Client) Next(response []byte) (message []byte, done bool, err error) {
	c.step++
	switch c.step {
	case 1:
		c.firstBare = "n=" + writeName(c.user) + ",r=" + c.nonce
		return []byte("n,," + c.firstBare), false, nil
	case 2:
		message, err = c.prove(string(response))
		return message, false, err
	case 3:
		signature, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(string(response), "v="))
		if err != nil || subtle.ConstantTimeCompare(signature, c.signature) != 1 {
			return nil, false, errors.New("invalid SCRAM server signature: the server does not know the user's keys")
		}
		return nil, true, nil
	}
	return nil, false, errors.New("SCRAM exchange is already complete")
}

// prove returns the client's proof for the server's challenge.
func (c *Client) prove(challenge string) ([]byte, error) {
	parts := strings.Split(challenge, ",")
	if len(parts) < 3 || !strings.HasPrefix(parts[0], "r="+c.nonce) || !strings.HasPrefix(parts[1], "s=") || !strings.HasPrefix(parts[2], "i=") {
		return nil, errors.New("SCRAM challenge is malformed or has the wrong nonce")
	}
	salt, err := base64.StdEncoding.DecodeString(parts[1][2:])
	if err != nil {
		return nil, errors.New("SCRAM challenge has a malformed salt")
	}
	iterations, err := strconv.Atoi(parts[2][2:])
	if err != nil || iterations < IterationsMin || iterations > IterationsMax {
		return nil, fmt.Errorf("SCRAM challenge must specify %d to %d iterations", IterationsMin, IterationsMax)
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
