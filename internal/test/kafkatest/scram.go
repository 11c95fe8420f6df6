package kafkatest

import (
	"context"
	"fmt"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// SCRAM is the client of one SCRAM exchange, for tests that send its messages themselves.
type SCRAM struct {
	session sasl.Session
	first   []byte // nil once it has been returned
}

// NewSCRAM returns a client for SCRAM-SHA-256 or SCRAM-SHA-512.
func NewSCRAM(mechanism, user, password string) (*SCRAM, error) {
	auth := scram.Auth{User: user, Pass: password}
	for _, m := range []sasl.Mechanism{auth.AsSha256Mechanism(), auth.AsSha512Mechanism()} {
		if m.Name() == mechanism {
			session, first, err := m.Authenticate(context.Background(), "")
			return &SCRAM{session, first}, err
		}
	}
	return nil, fmt.Errorf("unknown mechanism %q", mechanism)
}

// Next takes the server's last message, or nil at the start, and returns the next message to send.
// done is true once the client has verified the server.
func (c *SCRAM) Next(response []byte) (message []byte, done bool, err error) {
	if c.first != nil {
		message, c.first = c.first, nil
		return message, false, nil
	}
	done, message, err = c.session.Challenge(response)
	return message, done, err
}
