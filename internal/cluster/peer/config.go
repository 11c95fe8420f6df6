package peer

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/leatlog/leat/internal/base"
)

// Config configures a Pool. Zero values select the defaults. No limit can be disabled.
type Config struct {
	// Dial connects to a host:port; nil means TCP. It must return when ctx is done, and the
	// connection must support deadlines.
	Dial func(ctx context.Context, addr string) (net.Conn, error)
	// TLS returns the TLS config for each new connection; nil means plaintext. If the config has no
	// ServerName, the host of the address is verified. TLS is called concurrently, and a config
	// must not be modified after it has been returned.
	TLS func() (*tls.Config, error)
	// Secret returns the cluster secret, with which nodes authenticate to listeners that require
	// SASL. Nil or "" means that there is no secret.
	Secret func() string
	// ClientID identifies this node to the peer's listener (client.id).
	ClientID string
	// Timeout limits writing a request and waiting for its response, in addition to the wait time
	// of a Fetch, JoinGroup or SyncGroup (request.timeout.ms). A connection that exceeds it is
	// closed. Default 30 s.
	Timeout time.Duration
	// ConnectTimeout limits connection setup, including version negotiation
	// (socket.connection.setup.timeout.ms). Default 5 s.
	ConnectTimeout time.Duration
	// MaxInFlight limits the queued and in-flight requests per connection. Further callers block.
	// Default 128.
	MaxInFlight int
	// MaxResponseBytes limits the size of a response. It must exceed the size requested in a Fetch
	// by the size of the largest batch. Default 64 MiB.
	MaxResponseBytes int
	// ConnsPerPeer is the number of connections per peer for each of Produce requests, group member
	// requests and other short requests. On each connection, a listener handles up to
	// Limits.InFlight Produce requests concurrently, and other requests one at a time. Default 4.
	ConnsPerPeer int
	// LongConnsPerPeer limits the concurrent requests that may block on a peer (Fetch, JoinGroup,
	// SyncGroup), each of which has its own connection. Further callers block. Default 32.
	LongConnsPerPeer int
	// IdleTimeout is how long an unused connection stays open (connections.max.idle.ms). It must be
	// less than the listener's idle timeout. Default 5 minutes.
	IdleTimeout time.Duration
	// BackoffMin and BackoffMax are the initial and maximum delay between connection attempts
	// (reconnect.backoff.ms, reconnect.backoff.max.ms). The delay doubles with each failure, and
	// has up to 20% jitter in either direction. Defaults 20 ms and 1 s.
	BackoffMin, BackoffMax time.Duration
	// Clock drives backoff and idle timeouts; nil means the system clock. Read and write deadlines
	// always use the system clock.
	Clock base.Clock
	// Logger receives diagnostics; nil disables logging.
	Logger *slog.Logger
}

func (c Config) withDefaults() Config {
	if c.Dial == nil {
		var d net.Dialer
		c.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return d.DialContext(ctx, "tcp", addr) }
	}
	c.Timeout = cmp.Or(c.Timeout, 30*time.Second)
	c.ConnectTimeout = cmp.Or(c.ConnectTimeout, 5*time.Second)
	c.MaxInFlight = cmp.Or(c.MaxInFlight, 128)
	c.MaxResponseBytes = cmp.Or(c.MaxResponseBytes, 64<<20)
	c.ConnsPerPeer = cmp.Or(c.ConnsPerPeer, 4)
	c.LongConnsPerPeer = cmp.Or(c.LongConnsPerPeer, 32)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, 5*time.Minute)
	c.BackoffMin = cmp.Or(c.BackoffMin, 20*time.Millisecond)
	c.BackoffMax = cmp.Or(c.BackoffMax, max(time.Second, c.BackoffMin))
	if c.Clock == nil {
		c.Clock = base.SystemClock{}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// ConfigError reports an invalid Config field.
type ConfigError struct{ Field, Rule string }

// Error returns the field and the rule that it violates.
func (e *ConfigError) Error() string { return fmt.Sprintf("peer: Config.%s %s", e.Field, e.Rule) }

// validate checks a config to which the defaults have been applied.
func (c *Config) validate() error {
	switch {
	case c.Timeout < 0:
		return &ConfigError{"Timeout", "must be positive"}
	case c.ConnectTimeout < 0:
		return &ConfigError{"ConnectTimeout", "must be positive"}
	case c.MaxInFlight < 1 || c.MaxInFlight > 10_000:
		return &ConfigError{"MaxInFlight", "must be from 1 to 10,000"}
	case c.MaxResponseBytes < 1<<10 || c.MaxResponseBytes > 1<<30:
		return &ConfigError{"MaxResponseBytes", "must be from 1 KiB to 1 GiB"}
	case c.ConnsPerPeer < 1 || c.ConnsPerPeer > 100:
		return &ConfigError{"ConnsPerPeer", "must be from 1 to 100"}
	case c.LongConnsPerPeer < 1 || c.LongConnsPerPeer > 10_000:
		return &ConfigError{"LongConnsPerPeer", "must be from 1 to 10,000"}
	case c.IdleTimeout < 0:
		return &ConfigError{"IdleTimeout", "must be positive"}
	case c.BackoffMin < 0:
		return &ConfigError{"BackoffMin", "must be positive"}
	case c.BackoffMax < c.BackoffMin:
		return &ConfigError{"BackoffMax", "must be at least BackoffMin"}
	case len(c.ClientID) > 249:
		return &ConfigError{"ClientID", "must be at most 249 bytes"}
	}
	return nil
}
