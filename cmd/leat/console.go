package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/console"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/properties"
)

// consoleCommand serves the web console for any brokers.
func (a *app) consoleCommand() *cobra.Command {
	var c serve.ConsoleConfig
	t := serve.TLS{FlagPrefix: "listen-"}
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
	f.StringVar(&c.Listen, "listen", serve.DefaultConsoleAddr, "`host:port` to serve HTTP on; port 0 picks a free port")
	f.BoolVar(&c.ReadOnly, "read-only", false, "make the console read-only")
	f.StringVar(&c.PasswordFile, "console-password-file", "", "`file` with a shared password for the console (HTTP basic auth, any user name)")
	f.BoolVar(&c.Login, "login", false, "require users to log in with their broker credentials, and apply their ACLs")
	f.StringVar(&t.Cert, "listen-tls-cert", "", "PEM `file` with the console's certificate; enables HTTPS")
	f.StringVar(&t.Key, "listen-tls-key", "", "PEM `file` with the key of --listen-tls-cert")
	f.BoolVar(&insecure, "insecure", false, "allow a non-loopback address without TLS")
	f.BoolVar(&c.NoAuthentication, "no-authentication", false, "on a loopback address, admit every user of this machine without a password")
	c.Registry.AddFlags(f, serve.ConsoleRegistryPurpose)
	cmd.RunE = a.runE(func(ctx context.Context, _ []string) error {
		if c.Login && a.dir.path != "" {
			return cli.Hintf(cli.Usagef("--dir and --login are mutually exclusive: a directory checks no credentials"), "use --console-password-file")
		}
		if c.NoAuthentication && (c.Login || c.PasswordFile != "") {
			return cli.Usagef("--no-authentication cannot be combined with --login or --console-password-file")
		}
		if err := a.attach(ctx); err != nil {
			return err
		}
		if a.dir.stopped != nil {
			c.ReadOnly = true
			fmt.Fprintln(a.Stderr, "warning: the Log is stopped, so the console is read-only; the Log cannot start until the console exits")
		}
		if a.dir.path != "" && c.PasswordFile == "" {
			if err := a.checkDirectoryIsOpen(ctx); err != nil {
				return err
			}
		}
		client, err := a.client.options(nil)
		if err != nil {
			return err
		}
		tlsConfig, err := t.Load()
		if err != nil {
			return err
		}
		logger := slog.New(slog.NewTextHandler(cli.EscapingWriter{W: a.Stderr}, nil))
		client = append(client, kgo.DialTimeout(min(a.client.timeout, 2*time.Second))) // a dead broker must not block pages
		c.Registry.ApplyEnv(a.Getenv)
		registry, release, err := c.Registry.Open()
		if err != nil {
			return err
		}
		defer release()
		opts := c.Options(logger, registry)
		if c.Login {
			if a.client.login.user != "" || a.client.login.tokenFile != "" {
				return cli.Usagef("--login uses each user's own credentials: omit --user and --token-file")
			}
			opts = append(opts, console.Login())
		}
		pages, err := console.Connect(client, opts...)
		if err != nil {
			return cli.Usagef("%w", err)
		}
		s, err := c.Start(ctx, "--listen", pages, &t, tlsConfig, insecure, logger)
		if err != nil {
			return errors.Join(err, pages.Close())
		}
		printErr := a.printConsoleReady(s.Url)
		if printErr == nil {
			select {
			case <-ctx.Done():
			case <-s.Ended.Done():
			}
		}
		return errors.Join(printErr, pages.Close(), s.Close())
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
		return cmp.Or(err, adminclient.ErrNoResult)
	}
	values, err := adminclient.OwnProperties(ctx, client, brokers.Brokers[0].NodeID, properties.Authentication)
	var required access.Authentication
	if text, ok := values[properties.Authentication]; ok && err == nil { // an earlier release lacks it
		err = json.Unmarshal([]byte(text), &required)
	}
	if required.Mode.Strength() > 0 {
		return cli.Hintf(cli.Usagef("the Log in %s requires authentication, but the console would have none", a.dir.path), "use --console-password-file")
	}
	return err
}

func (a *app) printConsoleReady(url string) error {
	if a.Json {
		return a.JsonEncoder().Encode(serve.Ready{Console: url})
	}
	_, err := fmt.Fprintln(a.Stdout, "ready: the console is at "+url)
	return err
}
