package serve

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/access/localuser"
)

const (
	DefaultConsoleAddr     = "127.0.0.1:8080"
	ConsoleRegistryPurpose = "with which the console decodes Avro and Protobuf"
)

// ConsoleConfig holds the flags of the web console.
type ConsoleConfig struct {
	Listen       string
	ReadOnly     bool
	PasswordFile string
	Login        bool
	// NoAuthentication admits every local user on a loopback address.
	NoAuthentication bool
	Registry         settings.RegistryConfig
}

func (c *ConsoleConfig) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&c.ReadOnly, "console-read-only", false, "make the console read-only")
	f.StringVar(&c.PasswordFile, "console-password-file", "", "`file` with a shared password for the console (HTTP basic auth, any user name)")
	f.BoolVar(&c.Login, "console-login", false, "require console users to log in, and apply their ACLs")
	c.Registry.AddFlags(f, ConsoleRegistryPurpose)
}

func (c *ConsoleConfig) Options(logger *slog.Logger, registry console.SchemaRegistry) []console.Option {
	o := []console.Option{console.WithLogger(logger), console.WithSchemaRegistry(registry)}
	if c.ReadOnly {
		o = append(o, console.ReadOnly())
	}
	return o
}

// checkLogin returns an error if the console's authentication does not fit that of serve.
func (c *ConsoleConfig) checkLogin(s *Config) error {
	switch {
	case s.access.option != nil && c.PasswordFile == "" && !c.Login:
		return cli.Hintf(cli.Usagef("clients must authenticate, but --console would be open without authentication"),
			"use --console-login, or --console-password-file; that password grants full access to the console")
	case s.access.option == nil && c.Login:
		return cli.Hintf(cli.Usagef("--console-login requires authentication, which is not enabled"), "also set --admin")
	case s.anyListener((*accessConfig).isOn) && c.PasswordFile == "" && !c.Login:
		return cli.Hintf(cli.Usagef("clients of a listener must authenticate, but --console would be open without authentication"),
			"use --console-password-file; that password grants full access to the console")
	}
	return nil
}

// startFor serves the console of a Log.
func (c *ConsoleConfig) startFor(ctx context.Context, log *leat.Log, s *Config, t *tls.Config, registry console.SchemaRegistry, logger *slog.Logger) (*consoleServer, error) {
	if err := c.checkLogin(s); err != nil {
		return nil, err
	}
	opts := c.Options(logger, registry)
	if c.Login {
		opts = append(opts, console.Login(s.access.option))
	} else if c.PasswordFile != "" { // guardConsole authenticates
		opts = append(opts, console.Login(leat.WithKafkaNoAuthentication()))
	}
	pages, err := console.New(log, opts...)
	if err != nil {
		return nil, err
	}
	c.NoAuthentication = s.access.off
	server, err := c.Start(ctx, "--console", pages, &s.tls, t, s.insecure, logger)
	if err != nil {
		return nil, errors.Join(err, pages.Close())
	}
	return &consoleServer{server, pages}, nil
}

// Start serves pages on c.listen. t is the result of files.load.
func (c *ConsoleConfig) Start(ctx context.Context, flag string, pages http.Handler, files *TLS, t *tls.Config, insecure bool, logger *slog.Logger) (*WebServer, error) {
	at, password, err := c.prepare(flag, files, insecure)
	if err != nil {
		return nil, err
	}
	ln, err := bind(flag, at)
	if err != nil {
		return nil, err
	}
	if password != "" || c.NoAuthentication || !at.IP.IsLoopback() { // prepare has checked the flags of a network address
		pages = admitAll(pages)
	}
	return StartWeb(ctx, "console", ln, t, "/", guardConsole(pages, password), logger), nil
}

// prepare reads the shared password, if there is one, and checks that c.listen is safe to serve.
func (c *ConsoleConfig) prepare(flag string, files *TLS, insecure bool) (at *net.TCPAddr, password string, err error) {
	if c.PasswordFile != "" {
		password, err = settings.ReadSecret("--console-password-file", c.PasswordFile, nil)
		if err != nil {
			return nil, "", err
		}
	}
	switch at, err = files.resolve(flag, c.Listen, insecure); {
	case err != nil, at.IP.IsLoopback():
	case c.Login && !files.isSet():
		err = cli.Hintf(cli.Usagef("%s %s: address is not loopback, and passwords would be sent in plaintext", flag, c.Listen),
			"set %s; --insecure does not allow logins without TLS", files.flags())
	case password == "" && !c.Login && !insecure:
		err = cli.Hintf(cli.Usagef("%s %s: address is not loopback, and the console would grant full access without authentication", flag, c.Listen),
			"use --console-password-file, or --insecure to allow unauthenticated access")
	}
	return at, password, err
}

// consoleServer is the console started by serve.
type consoleServer struct {
	*WebServer
	pages io.Closer
}

func (s *consoleServer) close() error { return errors.Join(s.pages.Close(), s.WebServer.Close()) }

// admitAll lets a console without a login serve other users and other hosts. The Log's stored requirement still applies.
func admitAll(pages http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pages.ServeHTTP(w, r.WithContext(localuser.Waive(r.Context())))
	})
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
