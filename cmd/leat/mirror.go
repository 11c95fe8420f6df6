package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/serve"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/base/bytesize"
	"github.com/leatlog/leat/internal/wire/mirrorstate"
	"github.com/leatlog/leat/mirror"
	"github.com/leatlog/leat/mirror/mirrorprom"
)

func (a *app) mirrorCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "mirror", Short: "Copy topics continuously to another leat or Kafka cluster"}
	cmd.AddCommand(a.mirrorRunCommand(), a.mirrorGroupsCommand())
	return cmd
}

// mirrorFlags holds the flags that describe a mirror.
type mirrorFlags struct {
	target targetConnection
	topics []string
	config mirror.Config
}

func (f *mirrorFlags) add(a *app, cmd *cobra.Command, topicUsage string) {
	f.target.addFlags(cmd.Flags(), a.Getenv)
	cmd.Flags().StringSliceVar(&f.topics, "topic", nil, topicUsage)
	completeTopicFlag(cmd)
}

// parseTopics sets the topics of the config.
func (f *mirrorFlags) parseTopics() error {
	f.config.Topics = make(map[string]string)
	for _, pair := range f.topics {
		source, target, renamed := strings.Cut(strings.TrimSpace(pair), "=")
		if !renamed {
			target = source
		}
		if source == "" || target == "" {
			return cli.Usagef("--topic %q must be SOURCE or SOURCE=TARGET", pair)
		}
		if was, ok := f.config.Topics[source]; ok && was != target {
			return cli.Usagef("--topic %s has the targets %s and %s; each needs its own mirror", source, was, target)
		}
		f.config.Topics[source] = target
	}
	return nil
}

// newMirror returns the mirror of the flags.
func (a *app) newMirror(ctx context.Context, f *mirrorFlags) (*mirror.Mirror, error) {
	if err := a.attach(ctx); err != nil {
		return nil, err
	}
	source, err := a.client.access(a.waits)
	if err != nil {
		return nil, err
	}
	target, err := f.target.access(&a.client, a.waits)
	if err != nil {
		return nil, err
	}
	m, err := mirror.New(mirror.Remote(source...), mirror.Remote(target...), f.config)
	if err != nil {
		return nil, cli.Usagef("%s", strings.TrimPrefix(err.Error(), "mirror: "))
	}
	return m, nil
}

// withBothSides connects to the source and the target, and calls use.
func (a *app) withBothSides(ctx context.Context, f *mirrorFlags, use func(source, target *kadm.Client) error) error {
	if _, err := f.target.access(&a.client, a.waits); err != nil {
		return err
	}
	source, err := a.connect(ctx)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := (&app{client: f.target.connection, waits: a.waits}).connect(ctx)
	if err != nil {
		return f.target.explain(err)
	}
	defer target.Close()
	return use(kadm.NewClient(source), kadm.NewClient(target))
}

// explainMirror adds advice to an error of a mirror. The general hints assume that there is only one connection.
func explainMirror(err error, name string) error {
	switch {
	case errors.Is(err, mirror.ErrNotCopied):
		return cli.Hintf(err, "let the mirror catch up, for example with \"leat mirror run --exit-at-end\", and try again")
	case errors.Is(err, mirror.ErrTargetChanged):
		return cli.Hintf(err, "choose where to resume with \"leat group reset %s%s\"", mirrorstate.SourcePrefix, name)
	case errors.Is(err, mirror.ErrTargetRetention):
		return cli.Hintf(err, "if the target should have only recent records, set --ignore-target-retention")
	case errors.Is(err, mirror.ErrGroupAhead):
		return cli.Hintf(err, "all other offsets are translated; to move these back, so that records repeat, set --rewind")
	case errors.Is(err, kerr.MessageTooLarge):
		return cli.Hintf(err, "raise max.message.bytes of the target topic, and try again")
	case errors.Is(err, kerr.TopicAuthorizationFailed), errors.Is(err, kerr.GroupAuthorizationFailed),
		errors.Is(err, kerr.ClusterAuthorizationFailed), errors.Is(err, kerr.TransactionalIDAuthorizationFailed):
		return cli.Hintf(err, "access denied: check the ACLs of --user on the source, or of --target-user on the target")
	}
	return err
}

// mirrorResult is the JSON output of mirror run.
type mirrorResult struct {
	Records          int64   `json:"records"`
	Bytes            int64   `json:"bytes"`
	Skipped          int64   `json:"skipped"`
	Lost             int64   `json:"lost"`
	DeletionsMissing bool    `json:"deletions_missing"`
	Seconds          float64 `json:"seconds"`
}

// mirrorRunCommand returns the command "leat mirror run".
//
// With --exit-at-end, the command exits with 1 if two copies of one data directory use the same mirror
// name. Give each mirror its own name.
func (a *app) mirrorRunCommand() *cobra.Command {
	var f mirrorFlags
	var exitAtEnd, insecure bool
	var metrics string
	cmd := &cobra.Command{
		Use:   "run NAME",
		Short: "Copy topics until interrupted, or up to their current end",
		Long: "Run copies topics from the brokers of --brokers to those of --target-brokers, and retries after every outage.\n" +
			"The mirror keeps its position in the source's consumer group leat-mirror.NAME. A second process with the same\n" +
			"NAME waits as a standby. The target assigns new offsets, and missing topics are created there.",
		Example: "  leat mirror run store-17 --topic sales=all-sales --target-config hub.properties\n" +
			"  leat mirror run migration --brokers kafka:9092 --target-brokers 127.0.0.1:9092 --topic orders,users --exactly-once --exit-at-end",
		Args:              cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	f.add(a, cmd, "topic to copy, as `SOURCE[=TARGET]`; may be repeated")
	flags := cmd.Flags()
	flags.BoolVar(&f.config.ExactlyOnce, "exactly-once", false, "copy in transactions, so that read_committed consumers see no duplicates")
	flags.DurationVar(&f.config.DeleteAfter, "delete-after", 0, "delete records from the source this long after they were copied")
	flags.BoolVar(&f.config.IgnoreTargetRetention, "ignore-target-retention", false, "also copy records that the target's retention will delete at once")
	flags.Var((*settings.ByteSize)(&f.config.BytesPerSecond), "bytes-per-second", "limit the rate of keys, values and headers, such as 500KiB")
	flags.DurationVar(&f.config.PollInterval, "poll-interval", 0, "shortest time between checks for new partitions and configs, up to 5m; saves traffic on a metered link")
	flags.BoolVar(&exitAtEnd, "exit-at-end", false, "exit once the records that exist now are copied; exit with 1 if any is lost or rejected")
	flags.StringVar(&metrics, "metrics", "", "serve Prometheus metrics at this `host:port`")
	flags.BoolVar(&insecure, "insecure", false, "allow a --metrics address that is not loopback")
	cmd.RunE = a.runE(func(ctx context.Context, args []string) (err error) {
		switch {
		case len(f.topics) == 0:
			return cli.Usagef("--topic is required")
		case f.config.DeleteAfter < 0 || flags.Changed("delete-after") && f.config.DeleteAfter == 0:
			return cli.Usagef("--delete-after must be positive")
		case f.config.PollInterval < 0 || f.config.PollInterval > 5*time.Minute:
			return cli.Usagef("--poll-interval must be from 0 to 5m")
		case f.config.BytesPerSecond < 0:
			return cli.Usagef("--bytes-per-second must not be negative")
		}
		if err := f.parseTopics(); err != nil {
			return err
		}
		bar := &mirrorProgress{stages: a.stages(), out: cli.EscapingWriter{W: a.Stderr}}
		logger := slog.New(slog.NewTextHandler(bar, nil))
		f.config.Name, f.config.Logger = args[0], logger
		m, err := a.newMirror(ctx, &f)
		if err != nil {
			return err
		}
		if exitAtEnd { // a wrong address must not look like an outage
			if err := a.withBothSides(ctx, &f, func(_, _ *kadm.Client) error { return nil }); err != nil {
				return err
			}
		}
		if metrics != "" {
			var server *serve.WebServer
			server, err = serveMirrorMetrics(ctx, m, metrics, insecure, logger)
			if err != nil {
				return err
			}
			defer func() { err = errors.Join(err, server.Close()) }()
		}
		if !exitAtEnd {
			return m.Run(ctx)
		}
		return a.mirrorToEnd(ctx, m, bar, logger)
	})
	return cmd
}

func serveMirrorMetrics(ctx context.Context, m *mirror.Mirror, addr string, insecure bool, logger *slog.Logger) (*serve.WebServer, error) {
	ln, err := new(serve.TLS).Listen("--metrics", addr, insecure)
	if err != nil {
		if errors.As(err, new(*cli.UsageError)) && hintOf(err) != "" { // the hint names TLS flags of serve
			err = cli.Hintf(errors.Unwrap(err), "set --insecure to allow plaintext connections from any host")
		}
		return nil, err
	}
	registry, mux := serve.NewRegistry(), http.NewServeMux()
	registry.MustRegister(mirrorprom.NewCollector(m))
	mux.Handle("GET /metrics", serve.ScrapeHandler(registry, logger))
	server := serve.StartWeb(ctx, "metrics", ln, nil, "/metrics", mux, logger)
	logger.Info("serving metrics", "url", server.Url)
	return server, nil
}

// mirrorToEnd runs m until it has copied the records that exist now, and prints the result.
func (a *app) mirrorToEnd(ctx context.Context, m *mirror.Mirror, bar *mirrorProgress, logger *slog.Logger) error {
	began := time.Now()
	running, stop := context.WithCancel(ctx)
	var all sync.WaitGroup
	var runErr error
	all.Go(func() { defer stop(); runErr = m.Run(running) })
	all.Go(func() { bar.follow(running, m, logger) })
	err := m.Flush(running)
	stop()
	all.Wait()
	s := m.Status()
	if errors.Is(err, mirror.ErrDeletionsMissing) { // it is reported below, after the result
		err = nil
	}
	if err = cmp.Or(runErr, err); err != nil {
		return explainMirror(err, s.Name)
	}
	out := mirrorResult{Records: s.Records, Bytes: s.Bytes, Skipped: s.Skipped, Seconds: time.Since(began).Seconds()}
	for _, p := range s.Partitions {
		out.Lost, out.DeletionsMissing = out.Lost+p.Lost, out.DeletionsMissing || p.DeletionsMissing
	}
	err = a.Print(out, func(w io.Writer) {
		fmt.Fprintf(w, "copied %d records (%s) in %.1f s\n", out.Records, bytesize.Format(out.Bytes), out.Seconds)
		if out.Skipped > 0 {
			fmt.Fprintf(w, "skipped %d records that came from the target\n", out.Skipped)
		}
	})
	const remedy = "to clear this and keep the position, run \"leat group reset %s%s --all-topics --shift-by 0 --execute\""
	switch {
	case err != nil:
		return err
	case out.Lost > 0:
		return cli.Hintf(fmt.Errorf("%d offsets were deleted from the source before they were copied", out.Lost), remedy, mirrorstate.SourcePrefix, s.Name)
	case out.DeletionsMissing:
		return cli.Hintf(errors.New("compaction may have removed tombstones before they were copied"), remedy, mirrorstate.SourcePrefix, s.Name)
	}
	return nil
}

const (
	mirrorBarInterval = 200 * time.Millisecond
	mirrorLogInterval = 10 * time.Second
)

// mirrorProgress shows the progress of a mirror: as a bar on a terminal, and otherwise in the log. It is the writer of
// the log, because a line must erase the bar.
type mirrorProgress struct {
	mu     sync.Mutex
	stages *stages
	out    io.Writer
}

func (p *mirrorProgress) Write(line []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stages.clear()
	return p.out.Write(line)
}

// follow shows the progress until ctx ends.
func (p *mirrorProgress) follow(ctx context.Context, m *mirror.Mirror, logger *slog.Logger) {
	total, logged := int64(0), time.Now()
	for sleep(ctx, mirrorBarInterval) == nil {
		s := m.Status()
		p.mu.Lock()
		if lag := s.Lag(); lag > 0 {
			total = cmp.Or(total, lag)
			p.stages.set("offsets", max(total-lag, p.stages.done), total)
		}
		hidden := p.stages.bar == nil
		p.mu.Unlock()
		if hidden && time.Since(logged) >= mirrorLogInterval {
			var lag any = s.Lag()
			if s.Lag() < 0 {
				lag = "unknown"
			}
			logged = time.Now()
			logger.Info("mirror: progress", "mirror", s.Name, "records", s.Records, "bytes", s.Bytes, "lag", lag)
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stages.end()
}
