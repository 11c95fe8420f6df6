package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/waiting"
	"github.com/leatlog/leat/internal/adminclient"
)

// otherAddress is the remedy for a wrong address.
const otherAddress = "use --brokers or " + brokersEnv + " for another address"

// diagnoses has the cause and the remedy for each finding at an address.
var diagnoses = map[adminclient.Finding]struct{ cause, hint string }{
	adminclient.NoSuchHost: {"the host name does not resolve", "check the spelling and DNS; " + otherAddress},
	adminclient.Refuses: {"connection refused: nothing listens on this port",
		"start the broker, as with \"leat serve --dir data\" on " + defaultBrokers + "; " + otherAddress + ", or --dir for an embedded Log"},
	adminclient.NoConnection: {"no connection can be made", "check that the host is up, and that no firewall blocks the port; " + otherAddress},
	adminclient.Silent: {"the port accepts connections, but does not respond",
		"the node may still be starting: its log and /readyz say what it waits for. Otherwise its process is suspended or hung"},
	adminclient.SpeaksHTTP: {"this is an HTTP port, such as that of --console, --metrics or --probes", "give the address of the broker's --listen"},
	adminclient.SpeaksRaft: {"this is the Raft address of a node", "give the address of the node's --listen, not that of its --raft-listen"},
	adminclient.LacksTLS:   {"this listener does not use TLS", "omit --tls and the other TLS flags, or give the address of a TLS listener"},
	adminclient.SpeaksTLS:  {"this listener requires TLS", "add --tls, or --tls-ca with the CA that signed the broker's certificate"},
}

// probeStep bounds each wait of a probe. It ignores --timeout, which may be the cause of the failure.
const probeStep = 2 * time.Second

// unreachable explains why the first request of a command has failed with err.
func (a *app) unreachable(ctx context.Context, err error) error {
	brokers := strings.Join(a.client.brokers, ", ")
	wrapped := fmt.Errorf("cannot reach a broker at %s: %w", brokers, err)
	rejected := fmt.Errorf("cannot log in at %s: %w", brokers, err)
	switch {
	case ctx.Err() != nil && !errors.Is(ctx.Err(), context.DeadlineExceeded):
		return ctx.Err()
	case a.client.local != nil:
		return wrapped
	case errors.Is(err, kerr.SaslAuthenticationFailed) && a.client.login.tokenFile != "":
		return cli.Hintf(rejected, "check the token in --token-file")
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		return cli.Hintf(rejected, "check --user and --password-file")
	case errors.Is(err, kerr.UnsupportedSaslMechanism):
		return cli.Hintf(rejected, "the brokers use a different SASL mechanism; see --sasl-mechanism")
	case errors.Is(err, kerr.IllegalSaslState):
		return cli.Hintf(rejected, "the brokers do not use SASL: omit --user")
	case errors.As(err, new(x509.HostnameError)):
		return cli.Hintf(wrapped, "connect to a name that the broker's certificate lists, or issue a certificate for this one")
	case errors.As(err, new(*tls.CertificateVerificationError)), strings.Contains(err.Error(), "remote error: tls:"):
		return cli.Hintf(wrapped, "set --tls-ca to the CA that signed the broker's certificate, and --tls-cert to the client certificate")
	}
	if causes, hints := a.client.diagnose(ctx); len(causes) > 0 {
		// The text of err is kgo's guess at the cause, so the last verb wraps it without printing it.
		return cli.Hintf(fmt.Errorf("cannot reach a broker at %s%.0w", strings.Join(causes, "; at "), err), "%s", strings.Join(hints, ". "))
	}
	if waiting.IsClosedByPeer(err) {
		return cli.Hintf(wrapped, "the broker closed the connection: it may require SASL (--user) or a client certificate (--tls-cert), "+
			"be at its limit of connections, or not be a Kafka listener. On loopback, another user's server admits you only if it has "+
			"authentication or --no-authentication")
	}
	if waiting.IsTimeout(err) {
		return cli.Hintf(wrapped, waiting.TimeoutHint)
	}
	return cli.Hintf(wrapped, "check that the address is that of a Kafka listener; "+otherAddress)
}

// diagnose probes the seed brokers. It returns "address: cause" for each one whose fault is clear, and the distinct remedies.
func (c *connection) diagnose(ctx context.Context) (causes, hints []string) {
	dial := c.dial
	if dial == nil {
		dial = new(net.Dialer).DialContext
	}
	var config *tls.Config
	if c.usesTLS() {
		var err error
		config, err = c.tlsFiles.Client()
		if err != nil {
			return nil, nil // the files have changed since the client read them, and its own error is reported
		}
	}
	findings := make([]adminclient.Finding, len(c.brokers))
	var probes sync.WaitGroup
	for i, addr := range c.brokers {
		probes.Go(func() { findings[i] = adminclient.Probe(ctx, dial, addr, config, probeStep) })
	}
	probes.Wait()
	for i, found := range findings {
		d, isClear := diagnoses[found]
		if !isClear {
			continue
		}
		causes = append(causes, c.brokers[i]+": "+d.cause)
		if !slices.Contains(hints, d.hint) {
			hints = append(hints, d.hint)
		}
	}
	return causes, hints
}
