package main

import (
	"time"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

// configureAuth configures TLS and SASL if authentication is required.
func (c *client) configureAuth(cfg *sarama.Config) {
	l := c.env.Login
	if l == nil {
		return
	}
	cfg.Net.TLS.Enable, cfg.Net.TLS.Config = true, l.TLS
	cfg.Net.SASL.Enable = true
	cfg.Net.SASL.Mechanism = sarama.SASLMechanism(l.Mechanism)
	cfg.Net.SASL.User, cfg.Net.SASL.Password = l.User, l.Password
	cfg.Net.SASL.TokenProvider = token(l.Token)
	cfg.Consumer.Group.Rebalance.Retry.Backoff = 100 * time.Millisecond // sarama retries even after an authorization failure
	cfg.Net.SASL.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &conversation{} }
}

type token string

func (t token) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: string(t)}, nil
}

// conversation implements the SCRAM exchange, which sarama leaves to the application.
type conversation struct{ *scram.ClientConversation }

func (c *conversation) Begin(user, password, authorization string) error {
	client, err := scram.SHA512.NewClient(user, password, authorization)
	if err == nil {
		c.ClientConversation = client.NewConversation()
	}
	return err
}
