package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/adminclient/inprocess"
	"github.com/leatlog/leat/internal/directory/dirsocket"
)

const socketAdvice = `Config.Socket set to leat.UnixSocket(), or "leat serve --socket"`

// A command that needs the socket tries it for socketWait, because it is missing while a service restarts.
const socketWait, socketPoll = 3 * time.Second, 20 * time.Millisecond

// brokerFlags are the flags that --dir replaces.
var brokerFlags = []string{"brokers", "command-config", "tls", "tls-ca", "tls-cert", "tls-key", "user", "password-file", "sasl-mechanism", "token-file"}

// readingCommands work on a stopped Log, unless one of their listed flags is set.
var readingCommands = map[string][]string{
	"console": nil, "consume": {"group", "follow"}, "cluster status": nil,
	"topic list": nil, "topic describe": nil, "table get": nil, "table scan": nil,
	"stream read": nil, "stream delete": {"execute"},
	"group list": nil, "group describe": nil, "group reset": {"execute"},
	"queue list": nil, "queue describe": nil, "queue jobs": nil, "queue config": {"config", "delete-config"}, "queue schedule list": nil,
	"user list": nil, "acl list": nil, "acl explain": nil, "quota list": nil,
}

// directory is the data directory that a client command uses instead of brokers.
type directory struct {
	path, bucket, keyFile string
	keys                  settings.KeyFile // of path

	stopped *leat.Log    // the Log, if this process has opened it read-only
	release func() error // closes it
}

func (d *directory) addFlags(f *pflag.FlagSet) {
	f.StringVar(&d.path, "dir", "", "work on this data `directory` instead of --brokers: through the socket of a running Log, or read-only on a stopped Log")
	f.StringVar(&d.bucket, "dir-bucket", "", "`URL` of the bucket with the tiered records, if the Log of --dir is stopped")
	f.StringVar(&d.keyFile, "dir-bucket-key-file", "", "`file` with the encryption keys of --dir-bucket")
}

// attach points the client to --dir, if that is set. It chooses between the socket and the files only once: a command that
// took the lock while its service restarts would keep that service from starting.
//
// On a stopped Log, consume exits after the last record, and rejects --group and --follow. The
// environment variable LEAT_DIR does not replace --dir for client commands.
func (a *app) attach(ctx context.Context) error {
	d, c := &a.dir, &a.client
	if err := d.validate(c.flags); err != nil || d.path == "" || c.local != nil {
		return err
	}
	c.brokers = []string{d.path} // for messages
	dialErr := c.useSocket(ctx, d.path)
	if dialErr == nil {
		return nil
	}
	if _, err := os.Stat(d.path); err != nil {
		return fmt.Errorf("--dir: %w", err)
	}
	awaitSocket := func(what string) error {
		waiting, cancel := context.WithTimeout(ctx, min(c.timeout, socketWait))
		defer cancel()
		for a.command != nil && !errors.Is(dialErr, fs.ErrPermission) && sleep(waiting, socketPoll) == nil { // a completion must not wait
			if dialErr = c.useSocket(ctx, d.path); dialErr == nil {
				return nil
			}
		}
		err := fmt.Errorf("%s: %w", what, dialErr)
		if errors.Is(dialErr, fs.ErrPermission) {
			return cli.Hintf(err, "run this command as the user of the Log's process")
		}
		return cli.Hintf(err, "start the Log with %s; a stopped Log can only be read", socketAdvice)
	}
	if what := needsRunningLog(a.command); what != "" {
		return awaitSocket(fmt.Sprintf("%s needs a running Log, and none serves the socket of %s", what, d.path))
	}
	ln, err := d.open(ctx, slog.New(slog.NewTextHandler(cli.EscapingWriter{W: a.Stderr}, &slog.HandlerOptions{Level: slog.LevelError})))
	if errors.Is(err, leat.ErrLocked) {
		return awaitSocket(fmt.Sprintf("the Log in %s is running, but its socket is unavailable", d.path))
	} else if err != nil {
		return err
	}
	c.localAddr, c.local = inprocess.Addr, ln.Dial
	return nil
}

// useSocket points the client to the socket of dir, if a Log serves it.
func (c *connection) useSocket(ctx context.Context, dir string) error {
	conn, err := dirsocket.Dial(ctx, dir, dirsocket.Addr)
	if err != nil {
		return err
	}
	c.localAddr, c.local = dirsocket.Addr, func(ctx context.Context, _, addr string) (net.Conn, error) { return dirsocket.Dial(ctx, dir, addr) }
	return conn.Close()
}

func (d *directory) validate(flags *pflag.FlagSet) error {
	switch {
	case flags == nil:
	case d.path == "" && flags.Changed("dir"): // an unset shell variable must not select the default brokers
		return cli.Usagef("--dir must name a directory")
	case d.path == "" && d.bucket != "":
		return cli.Usagef("--dir-bucket requires --dir")
	case d.bucket == "" && d.keyFile != "":
		return cli.Usagef("--dir-bucket-key-file requires --dir-bucket")
	case d.path != "":
		if i := slices.IndexFunc(brokerFlags, flags.Changed); i >= 0 {
			return cli.Usagef("--dir and --%s are mutually exclusive: a directory needs no address or credentials", brokerFlags[i])
		}
	}
	return nil
}

// needsRunningLog names the part of a command line that a stopped Log cannot serve, or returns "". cmd is nil for a completion.
func needsRunningLog(cmd *cobra.Command) string {
	if cmd == nil {
		return ""
	}
	writing, reads := readingCommands[strings.TrimPrefix(cmd.CommandPath(), "leat ")]
	if !reads {
		return "this command"
	}
	if i := slices.IndexFunc(writing, cmd.Flags().Changed); i >= 0 {
		return "--" + writing[i]
	}
	return ""
}

// open opens the Log read-only, and serves it in this process until close.
func (d *directory) open(ctx context.Context, logger *slog.Logger) (_ *inprocess.Listener, err error) {
	cfg, releaseBucket := leat.Config{Dir: d.path, ReadOnly: true, Logger: logger}, func() {}
	cfg.Encryption, err = serve.KeySource(d.keys)
	if err != nil {
		return nil, err
	}
	if d.bucket != "" {
		cfg.Remote = new(leat.RemoteConfig)
		cfg.Remote.Bucket, releaseBucket, err = serve.OpenBucket("--dir-bucket", d.bucket, settings.KeyFile(d.keyFile))
		if err != nil {
			return nil, err
		}
	}
	d.stopped, err = leat.Open(ctx, cfg)
	if err != nil {
		releaseBucket()
		return nil, err
	}
	ln, served := inprocess.NewListener(d.stopped), make(chan error, 1)
	serving, stop := context.WithCancel(context.WithoutCancel(ctx))
	go func() { served <- ln.Serve(serving) }()
	d.release = func() error {
		defer releaseBucket()
		stop()
		return errors.Join(<-served, d.stopped.Close())
	}
	return ln, nil
}

// close releases the directory after a command that has ended with err, and returns its final result.
func (d *directory) close(err error) error {
	if d.stopped == nil {
		return err
	}
	if d.bucket == "" && (errors.Is(err, kerr.KafkaStorageError) || hintOf(err) == tieredHint) {
		err = cli.Hintf(err, "if the topic is tiered, set --dir-bucket")
	}
	if failed := d.release(); failed != nil {
		return errors.Join(err, failed)
	}
	return err
}
