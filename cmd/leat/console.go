package main

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/admin"
	"github.com/leatlog/leat/internal/wire/properties"
)

const (
	defaultConsoleAddr     = "127.0.0.1:8080"
	consoleRegistryPurpose = "with which the console decodes Avro and Protobuf"
)

// consoleConfig holds the flags of the web console.
type consoleConfig struct {
	listen       string
	readOnly     bool
	passwordFile string
	login        bool
	registry     registryConfig
}

func (c *consoleConfig) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&c.readOnly, "console-read-only", false, "make the console read-only")
	f.StringVar(&c.passwordFile, "console-password-file", "", "`file` with a shared password for the console (HTTP basic auth, any user name)")
	f.BoolVar(&c.login, "console-login", false, "require console users to log in, and apply their ACLs")
	c.registry.addFlags(f, consoleRegistryPurpose)
}

// consoleCommand serves the web console for any brokers.
func (a *app) consoleCommand() *cobra.Command {
	var c consoleConfig
	t := serveTLS{flagPrefix: "listen-"}
	var insecure bool
	cmd := &cobra.Command{
		Use:   "console",
		Short: "Serve the web console for topics, records, groups and brokers",
		Long: "Console serves a web UI for topics, consumer groups and alerts, until SIGINT or SIGTERM. It works\n" +
			"with leat and with any other Kafka cluster. \"leat serve --console\" serves the same UI from the\n" +
			"broker's process.",
		Example: "  leat console --brokers kafka:9092\n  leat console --brokers kafka:9092 --user ada --password-file ada.txt --read-only\n" +
			"  leat console --brokers kafka:9092 --login\n  leat console --dir data",
		Args: cobra.NoArgs,
	}
	f := cmd.Flags()
	f.StringVar(&c.listen, "listen", defaultConsoleAddr, "`host:port` to serve HTTP on; port 0 picks a free port")
	f.BoolVar(&c.readOnly, "read-only", false, "make the console read-only")
	f.StringVar(&c.passwordFile, "console-password-file", "", "`file` with a shared password for the console (HTTP basic auth, any user name)")
	f.BoolVar(&c.login, "login", false, "require users to log in with their broker credentials, and apply their ACLs")
	f.StringVar(&t.cert, "listen-tls-cert", "", "PEM `file` with the console's certificate; enables HTTPS")
	f.StringVar(&t.key, "listen-tls-key", "", "PEM `file` with the key of --listen-tls-cert")
	f.BoolVar(&insecure, "insecure", false, "allow a non-loopback address without TLS")
	c.registry.addFlags(f, consoleRegistryPurpose)
	cmd.RunE = a.runE(func(ctx context.Context, _ []string) error {
		if c.login && a.dir.path != "" {
			return hintf(usagef("--dir and --login are mutually exclusive: a directory checks no credentials"), "use --console-password-file")
		}
		if err := a.attach(ctx); err != nil {
			return err
		}
		if a.dir.stopped != nil {
			c.readOnly = true
			fmt.Fprintln(a.stderr, "warning: the Log is stopped, so the console is read-only; the Log cannot start until the console exits")
		}
		if a.dir.path != "" && c.passwordFile == "" {
			if err := a.checkDirectoryIsOpen(ctx); err != nil {
				return err
			}
			fmt.Fprintln(a.stderr, "warning: every user of this machine can reach the Log through the console; set --console-password-file")
		}
		client, err := a.client.options(nil)
		if err != nil {
			return err
		}
		tlsConfig, err := t.load()
		if err != nil {
			return err
		}
		logger := slog.New(slog.NewTextHandler(escapingWriter{a.stderr}, nil))
		client = append(client, kgo.DialTimeout(min(a.client.timeout, 2*time.Second))) // a dead broker must not block pages
		c.registry.applyEnv(a.getenv)
		registry, release, err := c.registry.open()
		if err != nil {
			return err
		}
		defer release()
		opts := c.options(logger, registry)
		if c.login {
			if a.client.login.user != "" || a.client.login.tokenFile != "" {
				return usagef("--login uses each user's own credentials: omit --user and --token-file")
			}
			opts = append(opts, console.Login())
		}
		pages, err := console.Connect(client, opts...)
		if err != nil {
			return usagef("%w", err)
		}
		s, err := c.start(ctx, "--listen", pages, &t, tlsConfig, insecure, logger)
		if err != nil {
			return errors.Join(err, pages.Close())
		}
		printErr := a.printConsoleReady(s.url)
		if printErr == nil {
			select {
			case <-ctx.Done():
			case <-s.ended.Done():
			}
		}
		return errors.Join(printErr, pages.Close(), s.close())
	})
	return cmd
}

// checkDirectoryIsOpen returns an error if the Log of --dir requires authentication, which its socket does not check.
func (a *app) checkDirectoryIsOpen(ctx context.Context) error {
	client, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer client.Close()
	ctx, cancel := a.withTimeout(ctx)
	defer cancel()
	brokers, err := kadm.NewClient(client).BrokerMetadata(ctx)
	if err != nil || len(brokers.Brokers) == 0 {
		return cmp.Or(err, admin.ErrNoResult)
	}
	values, err := admin.OwnProperties(ctx, client, brokers.Brokers[0].NodeID, properties.Authentication)
	var required access.Authentication
	if text, ok := values[properties.Authentication]; ok && err == nil { // an earlier release lacks it
		err = json.Unmarshal([]byte(text), &required)
	}
	if required.Mode.Strength() > 0 {
		return hintf(usagef("the Log in %s requires authentication, but the console would have none", a.dir.path), "use --console-password-file")
	}
	return err
}

func (a *app) printConsoleReady(url string) error {
	if a.json {
		return a.jsonEncoder().Encode(ready{Console: url})
	}
	_, err := fmt.Fprintln(a.stdout, "ready: the console is at "+url)
	return err
}

func (c *consoleConfig) options(logger *slog.Logger, registry console.SchemaRegistry) []console.Option {
	o := []console.Option{console.WithLogger(logger), console.WithSchemaRegistry(registry)}
	if c.readOnly {
		o = append(o, console.ReadOnly())
	}
	return o
}

// checkLogin returns an error if the console's authentication does not fit that of serve.
func (c *consoleConfig) checkLogin(s *serveConfig) error {
	switch {
	case s.access.option != nil && c.passwordFile == "" && !c.login:
		return hintf(usagef("clients must authenticate, but --console would be open without authentication"),
			"use --console-login, or --console-password-file; that password grants full access to the console")
	case s.access.option == nil && c.login:
		return hintf(usagef("--console-login requires authentication, which is not enabled"), "also set --admin")
	case s.anyListener((*serveAccess).isOn) && c.passwordFile == "" && !c.login:
		return hintf(usagef("clients of a listener must authenticate, but --console would be open without authentication"),
			"use --console-password-file; that password grants full access to the console")
	}
	return nil
}

// startFor serves the console of a Log.
func (c *consoleConfig) startFor(ctx context.Context, log *leat.Log, s *serveConfig, t *tls.Config, registry console.SchemaRegistry, logger *slog.Logger) (*consoleServer, error) {
	if err := c.checkLogin(s); err != nil {
		return nil, err
	}
	opts := c.options(logger, registry)
	if c.login {
		opts = append(opts, console.Login(s.access.option))
	} else if c.passwordFile != "" { // guardConsole authenticates
		opts = append(opts, console.Login(leat.WithKafkaNoAuthentication()))
	}
	pages, err := console.New(log, opts...)
	if err != nil {
		return nil, err
	}
	server, err := c.start(ctx, "--console", pages, &s.tls, t, s.insecure, logger)
	if err != nil {
		return nil, errors.Join(err, pages.Close())
	}
	return &consoleServer{server, pages}, nil
}

// consoleServer is the console started by serve.
type consoleServer struct {
	*webServer
	pages io.Closer
}

func (s *consoleServer) close() error { return errors.Join(s.pages.Close(), s.webServer.close()) }

// start serves pages on c.listen. t is the result of files.load.
func (c *consoleConfig) start(ctx context.Context, flag string, pages http.Handler, files *serveTLS, t *tls.Config, insecure bool, logger *slog.Logger) (*webServer, error) {
	at, password, err := c.prepare(flag, files, insecure)
	if err != nil {
		return nil, err
	}
	ln, err := bind(flag, at)
	if err != nil {
		return nil, err
	}
	return startWeb(ctx, "console", ln, t, "/", guardConsole(pages, password), logger), nil
}

// prepare reads the shared password, if there is one, and checks that c.listen is safe to serve.
func (c *consoleConfig) prepare(flag string, files *serveTLS, insecure bool) (at *net.TCPAddr, password string, err error) {
	if c.passwordFile != "" {
		password, err = readSecret("--console-password-file", c.passwordFile, nil)
		if err != nil {
			return nil, "", err
		}
	}
	switch at, err = files.resolve(flag, c.listen, insecure); {
	case err != nil, at.IP.IsLoopback():
	case c.login && !files.isSet():
		err = hintf(usagef("%s %s: address is not loopback, and passwords would be sent in plaintext", flag, c.listen),
			"set %s; --insecure does not allow logins without TLS", files.flags())
	case password == "" && !c.login && !insecure:
		err = hintf(usagef("%s %s: address is not loopback, and the console would grant full access without authentication", flag, c.listen),
			"use --console-password-file, or --insecure to allow unauthenticated access")
	}
	return at, password, err
}

// guardConsole requires the password, if one is set.
func guardConsole(next http.Handler, password string) http.Handler {
	if password == "" {
		return next
	}
	want := sha256.Sum256([]byte(password))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, presented, _ := r.BasicAuth()
		if got := sha256.Sum256([]byte(presented)); subtle.ConstantTimeCompare(got[:], want[:]) != 1 {
			w.Header().Set("WWW-Authenticate", `Basic realm="leat", charset="UTF-8"`)
			http.Error(w, "The console requires a password.", http.StatusUnauthorized)
			return
		}
		next.ServeHTTP(w, r)
	})
}
