package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
)

// serveCommand returns the command "leat serve".
//
// Special cases:
//   - A cluster node prints the "ready" line only after joining the cluster.
//   - With GOTRACEBACK=crash, as in leat.service, a Go panic ends the process with SIGABRT, and systemd
//     restarts it after 5 s. Without that variable, a panic exits with status 2, which prevents the
//     restart.
//   - Under systemd with Type=notify, the server notifies systemd once its readiness check (/readyz)
//     passes.
//   - "leat cluster join", which starts a new node, also reads the environment variables of serve.
//   - If controller.quorum.voters lists one node, leat starts a standalone Log. If it lists several,
//     leat starts a cluster node.
func (a *app) serveCommand() *cobra.Command {
	var c serveConfig
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a Kafka-compatible broker",
		Long: "Serve opens or creates a log and serves it to Kafka clients until SIGINT or SIGTERM; a second signal\n" +
			"exits immediately. SIGHUP reloads the certificates. Once clients can connect, it prints a line with\n" +
			"the address. Log messages go to stderr.\n\n" +
			"Each flag has an environment variable, such as LEAT_NODE_ID for --node-id. Flags take precedence\n" +
			"over variables, and variables over --config.\n\n" +
			"--admin or --authorize enables authentication, which stays on until --no-authentication. A non-loopback\n" +
			"address requires --tls-cert and --tls-key with authentication, or --insecure.",
		Example: "  leat serve --dir data\n" +
			"  leat serve --dir data --console 127.0.0.1:8080\n" +
			"  leat serve --dir data --metrics 127.0.0.1:9308\n" +
			"  leat serve --dir data --admin root --admin-password-file root.txt\n" +
			"  leat serve --dir data --bucket s3://backups/shop\n" +
			"  leat serve --config leat.yaml --check",
		Args: cobra.NoArgs,
	}
	c.addFlagsTo(cmd)
	hideInherited(cmd, "json")
	serve := a.runE(func(ctx context.Context, _ []string) error { return c.run(ctx, &a.process) })
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		for _, name := range []string{"brokers", "tls", "tls-ca", "timeout", "user", "password-file", "sasl-mechanism", "token-file", "command-config", "dir-bucket", "dir-bucket-key-file"} {
			if cmd.Flags().Changed(name) {
				return usagef("--%s is a client flag and does not apply to serve; see --listen, --tls-cert and --admin", name)
			}
		}
		if err := c.configure(cmd.LocalNonPersistentFlags(), a.getenv); err != nil {
			return err
		}
		return serve(cmd, args)
	}
	return cmd
}

// hideInherited hides inherited flags, except those in keep, from cmd's help.
func hideInherited(cmd *cobra.Command, keep ...string) {
	help := cmd.HelpFunc()
	cmd.SetHelpFunc(func(c *cobra.Command, args []string) {
		c.InheritedFlags().VisitAll(func(f *pflag.Flag) { f.Hidden = true })
		for _, name := range keep {
			if f := c.InheritedFlags().Lookup(name); f != nil {
				f.Hidden = false
			}
		}
		help(c, args)
	})
}

// rejectKafkaDirectory prevents creating a log in a Kafka broker's log directory, whose topics
// would appear to be lost.
func rejectKafkaDirectory(dir string) error {
	if dir == "" {
		return nil
	}
	marker := filepath.Join(dir, "meta.properties")
	if _, err := os.Stat(marker); err != nil {
		return nil // not Kafka's, or missing; Open reports other problems
	}
	err := fmt.Errorf("%s is a Kafka broker's log directory (it contains %s), which leat cannot read", dir, filepath.Base(marker))
	return hintf(&base.SettingError{Err: err},
		"use another --dir; to migrate a topic from the running broker, pipe \"leat consume --json\" into "+
			"\"leat produce --input json\"")
}

// ready is what serve prints when clients can connect.
type ready struct {
	Listen    string `json:"listen,omitempty"`    // the bound address
	Node      uint64 `json:"node,omitempty"`      // node id in a cluster
	Advertise string `json:"advertise,omitempty"` // the advertised address, if different
	Dir       string `json:"dir,omitempty"`       // "" if in memory
	Metrics   string `json:"metrics,omitempty"`   // URL
	Probes    string `json:"probes,omitempty"`    // URL of /readyz
	Console   string `json:"console,omitempty"`   // URL

	Listeners []readyListener `json:"listeners,omitempty"` // the additional listeners
}

// unusedRunesMax bounds the warning about unused settings; all of Kafka's fit.
const unusedRunesMax = 16 << 10

// run serves until ctx is done or a fatal error occurs.
func (c *serveConfig) run(ctx context.Context, p *process) (err error) {
	defer func() {
		if errors.Is(err, access.ErrNoAdmin) { // the library's text names a Go field
			err = hintf(access.ErrNoAdmin, "set --admin and --admin-password-file")
		}
		if errors.Is(err, leat.ErrAuthenticationRequired) {
			err = hintf(err, "pass the flags that secured the Log, such as --admin, --token-keys or --tls-client-ca; "+
				"to turn authentication off, set --no-authentication, in a cluster on every node")
		}
	}()
	tuneMemory(int64(c.memoryBudget))
	logger, err := c.logger(escapingWriter{p.stderr})
	if err != nil {
		return err
	}
	if err := rejectLiteralDirectory("--dir", c.dir); err != nil {
		return err
	}
	cfg, err := c.logConfig(logger)
	if err != nil {
		return err
	}
	if len(c.unused) > 0 {
		logger.Warn("config file: ignoring unsupported Kafka settings", "file", c.file, "settings", abridge(strings.Join(c.unused, ", "), unusedRunesMax))
	}
	if len(c.overriddenListen) > 0 {
		logger.Warn("--listen is repeated; only the last address is used", "ignored", strings.Join(c.overriddenListen, ","))
	}
	warnOfMisspelledEnv(p.environ, logger)
	if err := rejectKafkaDirectory(c.dir); err != nil {
		return err
	}
	c.tls.certs = &certificates{logger: logger}
	tlsConfig, err := c.tls.load()
	if err != nil {
		return err
	}
	c.access.adminPassword = p.getenv(adminPasswordEnv)
	if err := c.access.load(); err != nil {
		return err
	}
	if err := c.loadListeners(); err != nil {
		return err
	}
	switch {
	case c.access.adminPassword == "":
	case !c.anyListener(func(a *serveAccess) bool { return a.admin != "" }):
		logger.Warn("environment: ignoring "+adminPasswordEnv+" because --admin is not set", "authentication", c.anyListener((*serveAccess).isOn))
	case !c.anyListener(func(a *serveAccess) bool { return a.admin != "" && a.adminPasswordFile == "" }):
		logger.Warn("environment: ignoring " + adminPasswordEnv + " because --admin-password-file is set")
	}
	c.console.registry.auth = p.getenv(registryAuthEnv)
	schemas, releaseSchemas, err := c.console.registry.open()
	if err != nil {
		return err
	}
	defer releaseSchemas()
	if schemas != nil && c.console.listen == "" { // not an error: its variable may be meant for the client commands
		logger.Warn("ignoring --" + registryFlag + " because --console is not set")
	}
	for _, s := range c.unexpanded {
		logger.Warn("config file: keeping ${ as text; a reference is ${NAME} or ${NAME:-default}, in upper case", "file", c.file, "line", s.line, "setting", abridge(s.name, nameRunesMax))
	}
	for _, note := range c.notes {
		logger.Warn("config file: behaviour differs from Kafka", "file", c.file, "difference", abridge(note, messageRunesMax))
	}
	r := ready{Listen: c.listen, Advertise: c.advertise, Dir: c.dir}
	var serveClients func(ctx context.Context, log *leat.Log, ready func()) error
	cfg.Cluster, err = c.cluster.config(c)
	if err != nil {
		return err
	}
	var releaseBucket func()
	cfg.Remote, releaseBucket, err = c.remoteConfig()
	if err != nil {
		return err
	}
	defer releaseBucket()
	cfg.EndBackup = c.bucket.endBackup
	if err := c.checkDistinctAddresses(); err != nil {
		return err
	}
	if err := c.checkAdvertised(); err != nil && c.check {
		return err
	} else if err != nil { // clients on this host can connect, so a running setup must keep starting
		logger.Warn("only clients on this host can use the advertised address", "err", err)
	}
	c.tls.certs.warnOfInvalid()
	if err := c.checkAuthentication(tlsConfig); err != nil {
		return err
	}
	if c.check {
		return c.printChecked(p, cfg, tlsConfig)
	}
	if c.waitForLock && !c.awaitAddresses(ctx, cfg.Cluster != nil, logger) {
		logger.Info("shutting down", "listen", r.Listen, "err", ctx.Err())
		return nil
	}
	if cfg.Cluster != nil {
		failed := make(chan error, 1)
		cfg.Hooks.StorageFailed = func(err error) { failed <- err } // called at most once
		serveClients = func(ctx context.Context, log *leat.Log, ready func()) error {
			r.Node = log.Metrics().Cluster.NodeID // it may have been renewed
			ready()
			return awaitEnd(ctx, failed)
		}
	} else {
		defer func() { err = errors.Join(err, c.closeListeners()) }()
		if err := c.bindListeners(); err != nil {
			return err
		}
		ln, err := c.tls.listen("--listen", c.listen, c.insecure)
		if err != nil {
			return err
		}
		defer func() {
			if cerr := ln.Close(); !errors.Is(cerr, net.ErrClosed) { // ServeKafka has closed it
				err = errors.Join(err, cerr)
			}
		}()
		r.Listen = ln.Addr().String()
		damaged := make(chan error, 1)
		cfg.Hooks.StorageFailed = func(err error) { // called at most once
			if errors.Is(err, leat.ErrCorrupt) { // after a failed write, the server still serves reads
				damaged <- err
			}
		}
		serveClients = func(ctx context.Context, log *leat.Log, ready func()) error {
			ctx, cancel := context.WithCancel(ctx)
			ended := make(chan error, 1)
			go func() {
				defer cancel()
				ended <- awaitEnd(ctx, damaged)
			}()
			err := c.serveStandalone(ctx, log, ln, tlsConfig, ready)
			cancel()
			return errors.Join(<-ended, err)
		}
	}
	r.Listeners = c.readyListeners()

	// The probes and metrics are served from before the Log opens until after it has closed.
	serving, cancel := context.WithCancel(ctx)
	defer cancel()
	state, registry := &probes{serving: serving}, newRegistry()
	cfg.Health = &state.health
	for _, web := range []struct {
		addr  string
		url   *string
		start func() (*webServer, error)
	}{
		{c.probes, &r.Probes, func() (*webServer, error) { return state.start(c.probes, logger) }},
		{c.metrics, &r.Metrics, func() (*webServer, error) { return startMetrics(registry, state, c, tlsConfig, logger) }},
	} {
		if web.addr == "" {
			continue
		}
		server, serr := web.start()
		if serr != nil {
			return serr
		}
		defer func() { err = errors.Join(err, server.close()) }()
		context.AfterFunc(server.ended, cancel) // serve stops if the server does
		*web.url = server.url
	}

	endSupervision := supervise(state, c.tls.certs, p.getenv(notifySocketEnv), logger)
	defer func() {
		cancel()
		endSupervision()
	}()

	log, err := c.cluster.openLog(serving, cfg)
	if errors.Is(err, context.Canceled) && ctx.Err() != nil { // a supervisor would count an error as a failed stop
		logger.Info("shutting down", "listen", r.Listen, "err", err)
		return nil
	}
	err = c.cluster.explainOpen(c.withFlagNames(err))
	if err != nil {
		return err
	}
	defer func() {
		cancel()
		err = errors.Join(err, c.withFlagNames(log.Close()))
	}()
	registry.MustRegister(c.collector(log))
	if c.console.listen != "" {
		pages, perr := c.console.startFor(serving, log, c, tlsConfig, schemas, logger)
		if perr != nil {
			return perr
		}
		defer func() { err = errors.Join(err, pages.close()) }()
		context.AfterFunc(pages.ended, cancel)
		r.Console = pages.url
	}
	var printErr error
	err = serveClients(serving, log, func() {
		state.accepting.Store(true)
		if printErr = r.print(p); printErr != nil {
			cancel()
		}
	})
	logger.Info("shutting down", "listen", r.Listen)
	return errors.Join(printErr, err)
}

// announced is a listener that calls ready before the first Accept. By then ServeKafka has
// validated its options.
type announced struct {
	net.Listener
	ready func() // nil after the call
}

// Accept implements net.Listener.
func (l *announced) Accept() (net.Conn, error) {
	if l.ready != nil {
		l.ready()
		l.ready = nil
	}
	return l.Listener.Accept()
}

func (r ready) print(p *process) error {
	if p.json {
		return p.jsonEncoder().Encode(r)
	}
	line := "ready: Kafka clients can connect to " + r.Listen
	if r.Advertise != "" {
		line += ", which is advertised as " + r.Advertise
	}
	for _, l := range r.Listeners {
		line += fmt.Sprintf("; listener %s is at %s", l.Name, l.Listen)
		if l.Advertise != "" {
			line += ", which is advertised as " + l.Advertise
		}
	}
	if r.Node != 0 {
		line += fmt.Sprintf("; this is node %d", r.Node)
	}
	if r.Dir == "" {
		line += "; the log is in memory"
	} else {
		line += "; the log is in " + r.Dir
	}
	if r.Metrics != "" {
		line += "; metrics at " + r.Metrics
	}
	if r.Probes != "" {
		line += "; readiness at " + r.Probes
	}
	if r.Console != "" {
		line += "; the console is at " + r.Console
	}
	_, err := fmt.Fprintln(p.stdout, line)
	return err
}

// listen binds addr, the value of flag, if resolve accepts it.
func (t *serveTLS) listen(flag, addr string, insecure bool) (net.Listener, error) {
	at, err := t.resolve(flag, addr, insecure)
	if err != nil {
		return nil, err
	}
	return bind(flag, at)
}

// resolve resolves addr, the value of flag. Without TLS, addr must be a loopback address unless
// insecure is set.
func (t *serveTLS) resolve(flag, addr string, insecure bool) (*net.TCPAddr, error) {
	at, err := net.ResolveTCPAddr("tcp", addr)
	if _, ok := errors.AsType[*net.AddrError](err); ok {
		return nil, usagef("%s %q must have the form host:port: %w", flag, addr, err)
	} else if err != nil {
		return nil, hintf(fmt.Errorf("%s %s: %w", flag, addr, err), "choose another address with %s", flag)
	}
	if !t.isSet() && !insecure && !at.IP.IsLoopback() {
		err := usagef("%s %s: address is not loopback, and TLS is not enabled", flag, addr)
		return nil, hintf(err, "set %s, or --insecure to allow plaintext connections from any host", t.flags())
	}
	return at, nil
}

// bind listens on the address that flag has set.
func bind(flag string, at *net.TCPAddr) (net.Listener, error) {
	ln, err := net.Listen("tcp", at.String())
	if err != nil {
		return nil, hintf(fmt.Errorf("%s %s: %w", flag, at, err), "choose another address with %s", flag)
	}
	return ln, nil
}

// closeGrace is how long in-flight HTTP responses may take during shutdown.
const closeGrace = 2 * time.Second
