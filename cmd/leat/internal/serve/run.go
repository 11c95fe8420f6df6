package serve

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/base"
)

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
	return cli.Hintf(&base.SettingError{Err: err},
		"use another --dir; to migrate a topic from the running broker, pipe \"leat consume --json\" into "+
			"\"leat produce --input json\"")
}

// Ready is what serve prints when clients can connect.
type Ready struct {
	Listen    string `json:"listen,omitempty"`    // the bound address
	Node      uint64 `json:"node,omitempty"`      // node id in a cluster
	Advertise string `json:"advertise,omitempty"` // the advertised address, if different
	Dir       string `json:"dir,omitempty"`       // "" if in memory
	Metrics   string `json:"metrics,omitempty"`   // URL
	Probes    string `json:"probes,omitempty"`    // URL of /readyz
	Console   string `json:"console,omitempty"`   // URL

	Listeners []ReadyListener `json:"listeners,omitempty"` // the additional listeners
}

func (r Ready) print(p *cli.Process) error {
	if p.Json {
		return p.JsonEncoder().Encode(r)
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
	_, err := fmt.Fprintln(p.Stdout, line)
	return err
}

// unusedRunesMax bounds the warning about unused settings; all of Kafka's fit.
const unusedRunesMax = 16 << 10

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

// Run serves until ctx is done or a fatal error occurs.
func (c *Config) Run(ctx context.Context, p *cli.Process) (err error) {
	defer func() {
		if errors.Is(err, access.ErrNoAdmin) { // the library's text names a Go field
			err = cli.Hintf(access.ErrNoAdmin, "set --admin and --admin-password-file")
		}
		if errors.Is(err, leat.ErrAuthenticationRequired) {
			err = cli.Hintf(err, "pass the flags that secured the Log, such as --admin, --token-keys or --tls-client-ca; "+
				"to turn authentication off, set --no-authentication, in a cluster on every node")
		}
	}()
	tuneMemory(int64(c.memoryBudget))
	logger, err := c.logger(cli.EscapingWriter{W: p.Stderr})
	if err != nil {
		return err
	}
	if err := settings.RejectLiteralDirectory("--dir", c.dir); err != nil {
		return err
	}
	cfg, err := c.LogConfig(logger)
	if err != nil {
		return err
	}
	if len(c.unused) > 0 {
		logger.Warn("config file: ignoring unsupported Kafka settings", "file", c.file, "settings", settings.Abridge(strings.Join(c.unused, ", "), unusedRunesMax))
	}
	if len(c.overriddenListen) > 0 {
		logger.Warn("--listen is repeated; only the last address is used", "ignored", strings.Join(c.overriddenListen, ","))
	}
	warnOfMisspelledEnv(p.Environ, logger)
	if err := rejectKafkaDirectory(c.dir); err != nil {
		return err
	}
	c.tls.certs = &certificates{logger: logger}
	tlsConfig, err := c.tls.Load()
	if err != nil {
		return err
	}
	c.access.adminPassword = p.Getenv(adminPasswordEnv)
	if err := c.access.load(); err != nil {
		return err
	}
	if err := c.loadListeners(); err != nil {
		return err
	}
	switch {
	case c.access.adminPassword == "":
	case !c.anyListener(func(a *accessConfig) bool { return a.admin != "" }):
		logger.Warn("environment: ignoring "+adminPasswordEnv+" because --admin is not set", "authentication", c.anyListener((*accessConfig).isOn))
	case !c.anyListener(func(a *accessConfig) bool { return a.admin != "" && a.adminPasswordFile == "" }):
		logger.Warn("environment: ignoring " + adminPasswordEnv + " because --admin-password-file is set")
	}
	c.console.Registry.Auth = p.Getenv(settings.RegistryAuthEnv)
	schemas, releaseSchemas, err := c.console.Registry.Open()
	if err != nil {
		return err
	}
	defer releaseSchemas()
	if schemas != nil && c.console.Listen == "" { // not an error: its variable may be meant for the client commands
		logger.Warn("ignoring --" + settings.RegistryFlag + " because --console is not set")
	}
	for _, s := range c.unexpanded {
		logger.Warn("config file: keeping ${ as text; a reference is ${NAME} or ${NAME:-default}, in upper case", "file", c.file, "line", s.Line, "setting", settings.Abridge(s.Name, settings.NameRunesMax))
	}
	for _, note := range c.notes {
		logger.Warn("config file: behaviour differs from Kafka", "file", c.file, "difference", settings.Abridge(note, settings.MessageRunesMax))
	}
	r := Ready{Listen: c.listen, Advertise: c.advertise, Dir: c.dir}
	var serveClients func(ctx context.Context, log *leat.Log, ready func()) error
	node, err := c.ClusterConfig()
	if err != nil {
		return err
	}
	if node != nil { // an interface that holds a nil pointer is not nil
		cfg.Cluster = node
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
		ln, err := c.tls.Listen("--listen", c.listen, c.insecure)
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
	state, registry := &Probes{Serving: serving}, NewRegistry()
	cfg.Health = &state.Health
	for _, web := range []struct {
		addr  string
		url   *string
		start func() (*WebServer, error)
	}{
		{c.probes, &r.Probes, func() (*WebServer, error) { return state.start(c.probes, logger) }},
		{c.metrics, &r.Metrics, func() (*WebServer, error) { return startMetrics(registry, state, c, tlsConfig, logger) }},
	} {
		if web.addr == "" {
			continue
		}
		server, serr := web.start()
		if serr != nil {
			return serr
		}
		defer func() { err = errors.Join(err, server.Close()) }()
		context.AfterFunc(server.Ended, cancel) // serve stops if the server does
		*web.url = server.Url
	}

	endSupervision := supervise(state, c.tls.certs, p.Getenv(notifySocketEnv), logger)
	defer func() {
		cancel()
		endSupervision()
	}()

	log, err := c.cluster.openLog(serving, cfg)
	if errors.Is(err, context.Canceled) && ctx.Err() != nil { // a supervisor would count an error as a failed stop
		logger.Info("shutting down", "listen", r.Listen, "err", err)
		return nil
	}
	err = c.cluster.explainOpen(withFlag(err))
	if err != nil {
		return err
	}
	defer func() {
		cancel()
		err = errors.Join(err, log.Close())
	}()
	registry.MustRegister(c.collector(log))
	if c.console.Listen != "" {
		pages, perr := c.console.startFor(serving, log, c, tlsConfig, schemas, logger)
		if perr != nil {
			return perr
		}
		defer func() { err = errors.Join(err, pages.close()) }()
		context.AfterFunc(pages.Ended, cancel)
		r.Console = pages.Url
	}
	var printErr error
	err = serveClients(serving, log, func() {
		state.Accepting.Store(true)
		if printErr = r.print(p); printErr != nil {
			cancel()
		}
	})
	logger.Info("shutting down", "listen", r.Listen)
	return errors.Join(printErr, err)
}
