package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
	"golang.org/x/term"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/cmd/leat/internal/waiting"
	"github.com/leatlog/leat/internal/access/tlsfile"
	"github.com/leatlog/leat/internal/adminclient"
)

const (
	defaultBrokers = "127.0.0.1:9092"
	brokersEnv     = "LEAT_BROKERS"
	defaultTimeout = 15 * time.Second
)

// connection holds the client connection flags.
type connection struct {
	brokers     []string
	tls         bool
	tlsFiles    tlsfile.Options
	login       login
	file        string // --command-config
	fileApplied bool
	flags       *pflag.FlagSet // to check which flags were set
	timeout     time.Duration  // for broker requests; positive

	// local connects to the Log of --dir, whose broker address is localAddr. Credentials do not apply to it.
	local     adminclient.DialFunc
	localAddr string
	// dial replaces the operating system's network in tests. It cannot be combined with TLS.
	dial adminclient.DialFunc
	// failSilent is set by the commands that must work while some brokers hang; see adminclient.FailSilent.
	failSilent bool
	shun       time.Duration
}

func (c *connection) addFlags(f *pflag.FlagSet, getenv func(string) string) {
	brokers := cmp.Or(getenv(brokersEnv), defaultBrokers)
	f.StringSliceVar(&c.brokers, "brokers", settings.SplitList(brokers), "`host:port` of one or more brokers; env "+brokersEnv)
	f.BoolVar(&c.tls, "tls", false, "use TLS, trusting the system's certificate authorities")
	f.StringVar(&c.tlsFiles.CA.File, "tls-ca", "", "trust the certificate authorities in this PEM `file` instead; implies --tls")
	f.StringVar(&c.tlsFiles.Cert.File, "tls-cert", "", "PEM `file` with the client certificate for mTLS; implies --tls")
	f.StringVar(&c.tlsFiles.Key.File, "tls-key", "", "PEM `file` with the key of --tls-cert")
	c.login.addFlags(f, getenv)
	c.flags = f
	f.StringVar(&c.file, "command-config", "", "Kafka client properties `file`, as for Kafka's tools; flags take precedence")
	f.DurationVar(&c.timeout, "timeout", defaultTimeout, "timeout for broker requests")
}

// options returns the options of a command's client, or a UsageError. waits is nil for a console, whose pages report their faults.
func (c *connection) options(waits *waiting.Reporter) ([]kgo.Opt, error) {
	o, err := c.access(waits)
	if err != nil {
		return nil, err
	}
	return append(o,
		kgo.ClientID("leat-cli"),
		kgo.RetryTimeout(c.timeout),
		kgo.MetadataMinAge(50*time.Millisecond), // commands read metadata right after changing it
		// kgo refreshes no sooner after a response that omitted a topic.
		kgo.MetadataMaxAge(min(max(c.timeout, time.Second), 5*time.Minute)),
	), nil
}

// access returns the options for the brokers, TLS and SASL, or a UsageError.
func (c *connection) access(waits *waiting.Reporter) ([]kgo.Opt, error) {
	if err := c.applyFile(); err != nil {
		return nil, err
	}
	if c.timeout <= 0 {
		return nil, cli.Usagef("--timeout must be positive")
	}
	if c.local != nil {
		return []kgo.Opt{kgo.SeedBrokers(c.localAddr), kgo.Dialer(c.dialer(nil, waits))}, nil
	}
	c.brokers = settings.SplitList(strings.Join(c.brokers, ","))
	if len(c.brokers) == 0 {
		return nil, cli.Usagef("--brokers must name at least one broker")
	}
	login, err := c.login.options()
	if err != nil {
		return nil, err
	}
	o := append(login, kgo.SeedBrokers(c.brokers...))
	if !c.usesTLS() {
		return append(o, kgo.Dialer(c.dialer(nil, waits))), nil
	}
	if (c.tlsFiles.Cert.File == "") != (c.tlsFiles.Key.File == "") {
		return nil, cli.Usagef("--tls-cert and --tls-key must be given together, as must ssl.keystore.certificate.chain and ssl.keystore.key")
	}
	t, err := c.tlsFiles.Client()
	if err != nil {
		return nil, err
	}
	return append(o, kgo.Dialer(c.dialer(t, waits))), nil
}

// dialer returns the function that connects to brokers, with TLS if config is not nil.
func (c *connection) dialer(config *tls.Config, waits *waiting.Reporter) adminclient.DialFunc {
	plain := &net.Dialer{Timeout: c.timeout}
	dial := plain.DialContext
	if config != nil {
		dial = (&tls.Dialer{NetDialer: plain, Config: config}).DialContext
	} else if c.local != nil {
		dial = c.local
	} else if c.dial != nil {
		dial = c.dial
	}
	if waits != nil {
		dial = waits.Watch(dial)
	}
	if c.failSilent {
		return adminclient.FailSilent(dial, len(c.brokers), max(c.timeout/8, time.Second), c.shun)
	}
	return dial
}

func (c *connection) usesTLS() bool {
	return c.tls || c.tlsFiles.CA.File != "" || c.tlsFiles.Cert.File != "" || c.tlsFiles.Key.File != ""
}

// connect returns a client that has reached a broker; the caller closes it.
func (a *app) connect(ctx context.Context, opts ...kgo.Opt) (*kgo.Client, error) {
	if err := a.attach(ctx); err != nil {
		return nil, err
	}
	base, err := a.client.options(a.waits)
	if err != nil {
		return nil, err
	}
	base = append(base, kgo.WithHooks(&a.changes, &a.dials))
	c, err := kgo.NewClient(append(base, opts...)...)
	if err != nil {
		return nil, cli.Usagef("%w", err)
	}
	within, cancel := a.withTimeout(ctx)
	defer cancel()
	if err := pingOrClose(within, c); err != nil {
		return nil, a.unreachable(ctx, err)
	}
	return c, nil
}

// pingOrClose pings a broker, and closes the client if that fails. kgo ignores ctx while it waits for the first response
// on a new connection, as from a node that is starting. Only closing the client ends that wait.
func pingOrClose(ctx context.Context, c *kgo.Client) error {
	pinged := make(chan error, 1)
	go func() { pinged <- c.Ping(ctx) }()
	select {
	case err := <-pinged:
		if err != nil {
			c.Close()
		}
		return err
	case <-ctx.Done():
		c.Close()
		<-pinged
		return ctx.Err()
	}
}

// withTimeout returns a context that is done after --timeout.
func (a *app) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, a.client.timeout,
		fmt.Errorf("%s %w within %v", strings.Join(a.client.brokers, ", "), waiting.ErrTimedOut, a.client.timeout))
}

// withAdmin returns a RunE that connects and calls f with an admin client. All of f must finish
// within --timeout.
func (a *app) withAdmin(f func(ctx context.Context, adm *kadm.Client, args []string) error) func(*cobra.Command, []string) error {
	return a.withClient(func(ctx context.Context, c *kgo.Client, args []string) error { return f(ctx, kadm.NewClient(c), args) })
}

// withClient is withAdmin with a kgo client, for requests that kadm does not cover.
func (a *app) withClient(f func(ctx context.Context, c *kgo.Client, args []string) error) func(*cobra.Command, []string) error {
	run := a.withConnection(func(ctx context.Context, c *kgo.Client, args []string) error {
		return a.within(ctx, func(ctx context.Context) error { return f(ctx, c, args) })
	})
	return func(cmd *cobra.Command, args []string) error {
		a.client.failSilent, a.client.shun = true, a.client.timeout
		return run(cmd, args)
	}
}

// within calls f, which must finish within --timeout.
func (a *app) within(ctx context.Context, f func(ctx context.Context) error) error {
	within, cancel := a.withTimeout(ctx)
	defer cancel()
	err := f(within)
	if errors.Is(err, context.DeadlineExceeded) && context.Cause(within) != nil && ctx.Err() == nil {
		cause := context.Cause(within)
		if err.Error() != context.DeadlineExceeded.Error() { // it says what is missing
			cause = fmt.Errorf("%w: %w", cause, err)
		}
		if errors.As(err, new(*cli.HintError)) { // it names the cause
			return cause
		}
		err = cli.Hintf(cause, waiting.TimeoutHint)
	}
	return err
}

// withConnection is withClient for a long-running command, which applies --timeout to each of its steps.
func (a *app) withConnection(f func(ctx context.Context, c *kgo.Client, args []string) error) func(*cobra.Command, []string) error {
	return a.runE(func(ctx context.Context, args []string) error {
		c, err := a.connect(ctx)
		if err != nil {
			return err
		}
		defer c.Close()
		return f(ctx, c, args)
	})
}

const (
	userEnv     = "LEAT_USER"
	passwordEnv = "LEAT_PASSWORD"
)

// login holds the SASL credentials of a command.
type login struct {
	user         string
	password     string // from the environment or --command-config
	passwordFile string
	mechanism    string
	tokenFile    string
}

func (l *login) addFlags(f *pflag.FlagSet, getenv func(string) string) {
	l.password = getenv(passwordEnv)
	f.StringVar(&l.user, "user", getenv(userEnv), "authenticate as this `user`; env "+userEnv+", and "+passwordEnv+" for the password")
	f.StringVar(&l.passwordFile, "password-file", "", "`file` with the password of --user")
	f.StringVar(&l.mechanism, "sasl-mechanism", "", "SASL mechanism: "+strings.Join(settings.SASLMechanisms, ", ")+" (default the SCRAM mechanism that the brokers support)")
	f.StringVar(&l.tokenFile, "token-file", "", "authenticate with the OAuth token in this `file`")
}

// options returns the client's SASL options, or none without credentials.
func (l *login) options() ([]kgo.Opt, error) {
	if l.tokenFile != "" {
		if l.user != "" || l.mechanism != "" {
			return nil, cli.Usagef("--token-file cannot be combined with --user or --sasl-mechanism")
		}
		if _, err := settings.ReadSecret("--token-file", l.tokenFile, nil); err != nil {
			return nil, err
		}
		// The file is read for each connection, because the token may have been rotated.
		return []kgo.Opt{kgo.SASL(oauth.Oauth(func(context.Context) (oauth.Auth, error) {
			token, err := settings.ReadSecret("--token-file", l.tokenFile, nil)
			return oauth.Auth{Token: token}, err
		}))}, nil
	}
	if l.user == "" {
		if l.passwordFile != "" || l.mechanism != "" {
			return nil, cli.Usagef("--password-file and --sasl-mechanism require --user")
		}
		return nil, nil
	}
	password := l.password
	if l.passwordFile != "" {
		var err error
		password, err = settings.ReadSecret("--password-file", l.passwordFile, nil)
		if err != nil {
			return nil, err
		}
	}
	if password == "" {
		return nil, cli.Usagef("--user %s requires a password: use --password-file, or set %s", l.user, passwordEnv)
	}
	auth := scram.Auth{User: l.user, Pass: password}
	all := map[string]sasl.Mechanism{
		"SCRAM-SHA-256": auth.AsSha256Mechanism(),
		"SCRAM-SHA-512": auth.AsSha512Mechanism(),
		"PLAIN":         plain.Auth{User: l.user, Pass: password}.AsMechanism(),
	}
	if l.mechanism == "" {
		return []kgo.Opt{kgo.SASL(all["SCRAM-SHA-256"], all["SCRAM-SHA-512"])}, nil
	}
	m := all[strings.ToUpper(l.mechanism)]
	if m == nil {
		return nil, cli.Usagef("--sasl-mechanism %q must be %s", l.mechanism, strings.Join(settings.SASLMechanisms, ", "))
	}
	return []kgo.Opt{kgo.SASL(m)}, nil
}

// newPassword reads a user's new password from a file or stdin, or prompts for it twice on a
// terminal.
func (a *app) newPassword(file string) (string, error) {
	stdin, ok := a.stdin.(*os.File)
	if file != "" || !ok || !term.IsTerminal(int(stdin.Fd())) {
		return settings.ReadSecret("--new-password-file", cmp.Or(file, "-"), a.stdin)
	}
	ask := func(prompt string) (string, error) {
		fmt.Fprint(a.Stderr, prompt)
		b, err := term.ReadPassword(int(stdin.Fd()))
		fmt.Fprintln(a.Stderr)
		return string(b), err
	}
	password, err := ask("new password: ")
	if err != nil {
		return "", err
	}
	again, err := ask("repeat password: ")
	switch {
	case err != nil:
		return "", err
	case password == "":
		return "", errors.New("the password is empty")
	case password != again:
		return "", errors.New("passwords do not match")
	}
	return password, nil
}
