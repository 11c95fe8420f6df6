package main

import (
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
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/console"
)

const defaultConsoleAddr = "127.0.0.1:8080"

// consoleConfig is what flags say of the web console.
type consoleConfig struct {
	listen       string
	readOnly     bool
	passwordFile string
	login        bool
}

func (c *consoleConfig) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&c.readOnly, "console-read-only", false, "let the console change nothing")
	f.StringVar(&c.passwordFile, "console-password-file", "", "`file` with a password that the console's pages ask for, with any user name")
	f.BoolVar(&c.login, "console-login", false, "have users log in to the console, who may do there what they may do elsewhere")
}

// consoleCommand shows any brokers in a browser.
func (a *app) consoleCommand() *cobra.Command {
	var c consoleConfig
	var t serveTLS
	var insecure bool
	cmd := &cobra.Command{
		Use:   "console",
		Short: "Show topics, records, groups and brokers in a browser",
		Long: "Console serves pages that show what is in the brokers' topics, who reads them, and what\n" +
			"needs attention, until SIGINT or SIGTERM. They work with leat and any other Kafka.\n" +
			"\"leat serve --console\" has them without a process of their own.",
		Example: "  leat console --brokers kafka:9092\n  leat console --brokers kafka:9092 --user ada --password-file ada.txt --read-only\n" +
			"  leat console --brokers kafka:9092 --login",
		Args: cobra.NoArgs,
	}
	f := cmd.Flags()
	f.StringVar(&c.listen, "listen", defaultConsoleAddr, "`host:port` for browsers; port 0 takes a free one")
	f.BoolVar(&c.readOnly, "read-only", false, "change nothing")
	f.StringVar(&c.passwordFile, "console-password-file", "", "`file` with a password that the pages ask for, with any user name")
	f.BoolVar(&c.login, "login", false, "have users of the brokers log in, who may do what the brokers let them")
	f.StringVar(&t.cert, "listen-tls-cert", "", "PEM `file` with the certificate to show browsers; makes them use TLS")
	f.StringVar(&t.key, "listen-tls-key", "", "PEM `file` with the key of --listen-tls-cert")
	f.BoolVar(&insecure, "insecure", false, "allow an address that other machines can reach without TLS")
	cmd.RunE = a.does(func(ctx context.Context, _ []string) error {
		client, err := a.client.options()
		if err != nil {
			return err
		}
		tlsConfig, err := t.load()
		if err != nil {
			return err
		}
		logger := slog.New(slog.NewTextHandler(a.stderr, nil))
		client = append(client, kgo.DialTimeout(min(a.client.timeout, 2*time.Second))) // one that is gone must not hold up the pages
		opts := c.options(logger)
		if c.login {
			if a.client.login.user != "" || a.client.login.tokenFile != "" {
				return usagef("--login has everybody log in by himself: leave out --user and --token-file")
			}
			opts = append(opts, console.Login())
		}
		pages, err := console.Connect(client, opts...)
		if err != nil {
			return usagef("%w", err)
		}
		s, err := c.start(ctx, "--listen", pages, tlsConfig, insecure, logger)
		if err != nil {
			return errors.Join(err, pages.Close())
		}
		told := a.tellConsole(s.url)
		if told == nil {
			select {
			case <-ctx.Done():
			case <-s.ended.Done():
			}
		}
		return errors.Join(told, pages.Close(), s.close())
	})
	return cmd
}

func (a *app) tellConsole(url string) error {
	if a.json {
		return json.NewEncoder(a.stdout).Encode(ready{Console: url})
	}
	_, err := fmt.Fprintln(a.stdout, "ready: the console is at "+url)
	return err
}

func (c *consoleConfig) options(logger *slog.Logger) []console.Option {
	o := []console.Option{console.WithLogger(logger)}
	if c.readOnly {
		o = append(o, console.ReadOnly())
	}
	return o
}

// startFor serves the console of a Log.
func (c *consoleConfig) startFor(ctx context.Context, log *leat.Log, s *serveConfig, t *tls.Config, logger *slog.Logger) (*consoleServer, error) {
	if s.access.option != nil && c.passwordFile == "" && !c.login {
		return nil, hintf(usagef("--console would let everybody in who can connect to it, and clients have to log in"),
			"give --console-login, or --console-password-file; whoever knows that password may do everything in the console")
	}
	opts := c.options(logger)
	if c.login {
		if s.access.option == nil {
			return nil, hintf(usagef("--console-login: clients do not log in here, so nobody could"), "give --admin too")
		}
		opts = append(opts, console.Login(s.access.option))
	}
	pages, err := console.New(log, opts...)
	if err != nil {
		return nil, err
	}
	var handler http.Handler = pages
	if c.passwordFile == "" && !c.login {
		handler = whileClusterIsOpen(log, pages)
		if inherits, _ := log.InheritsAuthentication(); inherits {
			logger.Warn("console: rejecting all requests", "reason", consoleNeedsAuthentication)
		}
	}
	server, err := c.start(ctx, "--console", handler, t, s.insecure, logger)
	if err != nil {
		return nil, errors.Join(err, pages.Close())
	}
	return &consoleServer{server, pages}, nil
}

const consoleNeedsAuthentication = "the cluster requires authentication, and this console has none: " +
	"restart the node with --console-password-file, or with --console-login and the cluster's flags such as --admin"

// whileClusterIsOpen guards a console that asks for no credentials, and so acts with the node's
// rights. When the node inherits authentication it rejects requests, and cancels those in progress.
func whileClusterIsOpen(log *leat.Log, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		inherits, changed := log.InheritsAuthentication()
		if inherits {
			http.Error(w, consoleNeedsAuthentication, http.StatusForbidden)
			return
		}
		ctx, cancel := context.WithCancel(r.Context())
		var watcher sync.WaitGroup
		defer watcher.Wait()
		defer cancel()
		watcher.Go(func() {
			defer cancel()
			for !inherits {
				select {
				case <-changed:
					inherits, changed = log.InheritsAuthentication()
				case <-ctx.Done():
					return
				}
			}
		})
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// consoleServer is the console of serve.
type consoleServer struct {
	*webServer
	pages io.Closer
}

func (s *consoleServer) close() error { return errors.Join(s.pages.Close(), s.webServer.close()) }

// start serves pages at the address.
func (c *consoleConfig) start(ctx context.Context, flag string, pages http.Handler, t *tls.Config, insecure bool, logger *slog.Logger) (*webServer, error) {
	password := ""
	if c.passwordFile != "" {
		var err error
		if password, err = readSecret("--console-password-file", c.passwordFile, nil); err != nil {
			return nil, err
		}
	}
	ln, err := listen(flag, c.listen, t != nil || insecure)
	if err != nil {
		return nil, err
	}
	if tcp, ok := ln.Addr().(*net.TCPAddr); c.login && t == nil && (!ok || !tcp.IP.IsLoopback()) {
		err := usagef("%s %s: other machines can reach this address, and others on the way would see the passwords of users", flag, c.listen)
		return nil, errors.Join(hintf(err, "give a certificate and its key; --insecure is not enough for logins"), ln.Close())
	}
	if tcp, ok := ln.Addr().(*net.TCPAddr); password == "" && !c.login && !insecure && (!ok || !tcp.IP.IsLoopback()) {
		err := usagef("%s %s: other machines can reach this address, and whoever opens the console may do everything", flag, c.listen)
		return nil, errors.Join(hintf(err, "give --console-password-file, or --insecure to let everyone in who can connect"), ln.Close())
	}
	return startWeb(ctx, "console", ln, t, "/", guardConsole(pages, password, ln.Addr()), logger), nil
}

// guardConsole asks for the password, if there is one. On a loopback address it refuses requests to
// names: a page on the web can have its own name lead to this machine, and would then be taken for
// one of ours by the browser.
func guardConsole(next http.Handler, password string, at net.Addr) http.Handler {
	tcp, ok := at.(*net.TCPAddr)
	local := ok && tcp.IP.IsLoopback()
	want := sha256.Sum256([]byte(password))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if host := hostOf(r.Host); local && host != "localhost" && net.ParseIP(host) == nil {
			http.Error(w, fmt.Sprintf("This console is for this machine only: open http://%s/", at), http.StatusMisdirectedRequest)
			return
		}
		if password != "" {
			_, shown, _ := r.BasicAuth()
			if got := sha256.Sum256([]byte(shown)); subtle.ConstantTimeCompare(got[:], want[:]) != 1 {
				w.Header().Set("WWW-Authenticate", `Basic realm="leat", charset="UTF-8"`)
				http.Error(w, "The console asks for its password.", http.StatusUnauthorized)
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// hostOf returns a Host header without its port.
func hostOf(s string) string {
	if h, _, err := net.SplitHostPort(s); err == nil {
		s = h
	}
	return strings.ToLower(strings.Trim(s, "[]"))
}
