package serve

import (
	"cmp"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/cmd/leat/internal/settings"
	"github.com/leatlog/leat/internal/base/memory"
	"github.com/leatlog/leat/internal/wire/properties"
)

// Config holds the flags of serve, which the environment and the config file can also set.
type Config struct {
	dir         string
	dirKeys     settings.KeyFile
	inMemory    bool
	waitForLock bool
	socket      bool

	listen    string
	advertise string
	tls       TLS
	insecure  bool
	allowDial bool
	access    accessConfig

	listeners      []string // name.setting=value
	kafkaListeners []translatedListener
	extra          []*listener // set by loadListeners, from both

	cluster clusterFlags
	bucket  bucketFlags

	autoCreateTopics   bool
	deleteTopics       bool
	transactionTimeout time.Duration
	defaultPartitions  int
	topicDefaults      []string // name=value
	groups             leat.GroupsConfig
	maintenance        maintenanceFlags

	memoryBudget                              settings.ByteSize
	cacheBytes, tailCacheBytes, memTableBytes settings.ByteSize
	limits                                    leat.KafkaLimits
	requestBytes, fetchBytes, memoryBytes     settings.ByteSize

	metrics string
	probes  string
	pprof   bool
	console ConsoleConfig

	logLevel  string
	logFormat string

	file   string   // --config
	unused []string // settings in the file that leat ignores
	notes  []string // where leat differs from a Kafka broker with that file

	unexpanded       []settings.Setting // those with a ${ that is not a reference
	overriddenListen []string           // the values of --listen before the last

	check bool
	given []GivenSetting // the flags that are set, from any source
}

// lastWinsFlag wraps a flag that looks as if it could be repeated, and records the values that a
// repetition overrides.
type lastWinsFlag struct {
	pflag.Value
	isSet      *bool
	overridden *[]string
}

func (f lastWinsFlag) Set(s string) error {
	if *f.isSet && f.String() != s {
		*f.overridden = append(*f.overridden, f.String())
	}
	return f.Value.Set(s)
}

// maintenanceFlags holds the flags for background maintenance.
type maintenanceFlags struct {
	resetPolicy                           bool
	retentionInterval, compactionInterval time.Duration
	compactionRate, scrubRate             settings.ByteSize
	producerIDExpiration                  time.Duration
}

func (u *maintenanceFlags) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&u.resetPolicy, "reset-deletion-policy", false, "forget the retention and compaction settings stored by earlier starts, so that omitted flags return to their defaults; may delete records")
	f.DurationVar(&u.retentionInterval, "retention-check-interval", 0, "`interval` between retention checks (default 5m)")
	f.DurationVar(&u.compactionInterval, "compaction-interval", 0, "`interval` between compaction checks (default 15s)")
	f.Var(&u.compactionRate, "compaction-bytes-per-second", "rate limit for compaction reads and writes (default 64MiB)")
	f.Var(&u.scrubRate, "scrub-bytes-per-second", "read rate of the weekly scrub that detects corruption (default: fast enough to read all data in a week, at least 4MiB)")
	f.DurationVar(&u.producerIDExpiration, "producer-id-expiration", 0, "`time` for which an idle producer's sequence numbers are kept (default 24h)")
}

// AddFlagsTo adds the flags to a command, and groups them in its help.
func (c *Config) AddFlagsTo(cmd *cobra.Command) {
	cmd.Flags().SortFlags = false
	c.addFlags(cmd.Flags())
	cli.GroupFlags(cmd, FlagGroups)
}

func (c *Config) addFlags(f *pflag.FlagSet) {
	f.StringVar(&c.dir, "dir", "", "data `directory`; created if missing")
	f.Var(&c.dirKeys, settings.DirKeyFlag, "`file` with keys of 32 bytes in hex or base64, one per line. The first key encrypts --dir, and every key can open it")
	f.BoolVar(&c.inMemory, "in-memory", false, "keep everything in memory only, instead of --dir")
	f.BoolVar(&c.waitForLock, "wait-for-lock", false, "if another process is using --dir or a port that this server needs, wait until it is free instead of failing")
	f.BoolVar(&c.socket, "socket", false, "serve a Unix socket in --dir, which gives full access to commands that run as the same system user")
	f.StringVar(&c.listen, "listen", "127.0.0.1:9092", "`host:port` of the Kafka listener; port 0 picks a free port")
	listen := f.Lookup("listen")
	listen.Value = lastWinsFlag{listen.Value, &listen.Changed, &c.overriddenListen}
	f.StringVar(&c.advertise, "advertise", "", "`host:port` that the server advertises to clients (default --listen)")
	f.StringVar(&c.tls.Cert, "tls-cert", "", "PEM `file` with the server certificate; enables TLS")
	f.StringVar(&c.tls.Key, "tls-key", "", "PEM `file` with the key of --tls-cert")
	f.StringVar(&c.tls.clientCA, "tls-client-ca", "", "PEM `file` with the CA that signs client certificates; enables mTLS. A cluster also trusts --raft-tls-ca")
	f.BoolVar(&c.insecure, "insecure", false, "allow listening on non-loopback addresses without TLS")
	f.BoolVar(&c.allowDial, "allow-dial", false, "let Go programs connect with leat.Dial, under the same TLS, authentication and ACLs")
	f.StringArrayVar(&c.listeners, "listener", nil, "`name.setting=value` for an additional Kafka listener, such as outside.listen=:9094; may be repeated. "+
		"Its TLS, authentication and connection limits default to those of --listen")
	c.access.addFlags(f)
	c.cluster.addFlags(f)
	c.bucket.addFlags(f)
	f.BoolVar(&c.autoCreateTopics, "auto-create-topics", true, "create a topic on first use")
	f.BoolVar(&c.deleteTopics, "delete-topics", true, "allow clients and the console to delete topics")
	f.IntVar(&c.defaultPartitions, "default-partitions", 1, "default number of `partitions` of a topic")
	f.StringArrayVar(&c.topicDefaults, "topic-default", nil, "default topic config as `property=value`, such as retention.ms=86400000; may be repeated")
	f.DurationVar(&c.groups.HeartbeatInterval, "group-heartbeat-interval", 0, "heartbeat `interval` of group members that use the new consumer protocol (KIP-848) (default 5s)")
	f.DurationVar(&c.groups.SessionTimeout, "group-session-timeout", 0, "`time` without a heartbeat after which a member that uses the new consumer protocol is removed (default 45s)")
	f.DurationVar(&c.groups.InitialRebalanceDelay, "group-initial-rebalance-delay", 0, "`time` that the first rebalance of a classic group waits for more members; negative for none (default 3s)")
	f.IntVar(&c.groups.MaxMembers, "group-max-members", 0, "maximum `members` of a group (default 1000)")
	f.DurationVar(&c.groups.MinSessionTimeout, "group-min-session-timeout", 0, "minimum session timeout of a classic group member (default 6s)")
	f.DurationVar(&c.groups.MaxSessionTimeout, "group-max-session-timeout", 0, "maximum session timeout of a classic group member (default 30m)")
	f.IntVar(&c.groups.OffsetsPartitions, "offsets-partitions", 0, "`partitions` of __consumer_offsets, fixed when the first group is created (default 50)")
	f.Var((*RetentionFlag)(&c.groups.OffsetsRetention), "offsets-retention", "`time` for which the offsets of an empty group are kept (default forever)")
	f.DurationVar(&c.transactionTimeout, "max-transaction-timeout", 0, "longest transaction timeout that a producer may request (default 1h)")
	c.maintenance.addFlags(f)
	f.Var(&c.memoryBudget, "memory-budget", "memory that is divided among buffers and caches, at least 16MiB; not a limit on the process (default 256MiB, or a quarter of GOMEMLIMIT or of the cgroup's limit if that is less)")
	f.Var(&c.cacheBytes, "cache-bytes", "size of the block cache (default 32MiB)")
	f.Var(&c.tailCacheBytes, "tail-cache-bytes", "size of the cache of the newest batches, for consumers that keep up (default 16MiB)")
	f.Var(&c.memTableBytes, "memtable-bytes", "size of one in-memory write buffer (memtable); up to four exist at a time (default 16MiB)")
	f.IntVar(&c.limits.Connections, "max-connections", 0, "maximum number of connections (default 10000)")
	f.IntVar(&c.limits.ConnectionsPerAddr, "max-connections-per-address", 0, "maximum number of connections from one address (default 5000)")
	f.IntVar(&c.limits.InFlight, "max-in-flight", 0, "maximum in-flight requests per connection (default 16)")
	f.IntVar(&c.limits.FetchSessions, "max-fetch-sessions", 0, "maximum cached fetch sessions (default 1000)")
	f.IntVar(&c.limits.ShareSessions, "max-share-sessions", 0, "maximum number of share consumers that fetch from this server (default 2000)")
	f.Var(&c.requestBytes, "max-request-bytes", "maximum size of a request (default 100MiB)")
	f.Var(&c.fetchBytes, "max-fetch-bytes", "maximum size of the records in a Fetch response (default 16MiB)")
	f.Var(&c.memoryBytes, "max-memory-bytes", "memory limit for all requests, and separately for all responses (default 256MiB)")
	f.DurationVar(&c.limits.IdleTimeout, "idle-timeout", 0, "close connections that are idle for this long (default 10m)")
	f.DurationVar(&c.limits.RequestTimeout, "request-timeout", 0, "close a connection that stalls for this long in the middle of a request or response (default 30s)")
	f.StringVar(&c.metrics, "metrics", "", "`host:port` for Prometheus /metrics, /healthz and /readyz, such as 127.0.0.1:9308")
	f.StringVar(&c.probes, "probes", "", "`host:port` that serves only /healthz and /readyz, such as :9309; always plain HTTP, and needs no --insecure")
	f.BoolVar(&c.pprof, "pprof", false, "serve Go profiles under /debug/pprof/ on the --metrics address")
	f.StringVar(&c.console.Listen, "console", "", "`host:port` for the web console, such as "+DefaultConsoleAddr)
	c.console.addFlags(f)
	f.StringVar(&c.logLevel, "log-level", "info", "log level: debug, info, warn or error")
	f.StringVar(&c.logFormat, "log-format", "text", "log format: text or json")
	f.StringVar(&c.file, "config", "", "YAML `file` that sets flags by name, or a Kafka server.properties; flags and variables take precedence")
	f.BoolVar(&c.check, "check", false, "validate the configuration, print it without secrets and exit; binds no address and does not open --dir")
	addKafkaNames(f)
}

// addKafkaNames adds Kafka's property to the help of each flag that has one, before the default if there is one.
func addKafkaNames(f *pflag.FlagSet) {
	for _, s := range properties.Settings {
		if s.Name == "" {
			continue
		}
		flag := f.Lookup(s.Flag)
		if text, rest, ok := strings.Cut(flag.Usage, "(default "); ok {
			flag.Usage = text + "(" + s.Name + ", default " + rest
		} else {
			flag.Usage += " (" + s.Name + ")"
		}
	}
}

// LogConfig returns the config of the Log, or a UsageError.
func (c *Config) LogConfig(logger *slog.Logger) (leat.Config, error) {
	cfg := leat.Config{
		Dir: c.dir, InMemory: c.inMemory, WaitForLock: c.waitForLock, AutoCreateTopics: c.autoCreateTopics, Logger: logger, Groups: c.groups,
		DisableTopicDeletion: !c.deleteTopics, MaxTransactionTimeout: c.transactionTimeout, ResetDeletionPolicy: c.maintenance.resetPolicy,
		MemoryBudget: int64(c.memoryBudget), CacheBytes: int64(c.cacheBytes), MemTableBytes: int64(c.memTableBytes),
		TailCacheBytes:         cmp.Or(int64(c.tailCacheBytes), int64(memory.Resolve(int64(c.memoryBudget)).Scale(serveTailCacheBytes))),
		RetentionCheckInterval: c.maintenance.retentionInterval, CompactionInterval: c.maintenance.compactionInterval,
		CompactionBytesPerSecond: int64(c.maintenance.compactionRate), ScrubBytesPerSecond: int64(c.maintenance.scrubRate), ProducerIDExpiration: c.maintenance.producerIDExpiration,
	}
	switch {
	case c.dir == "" && !c.inMemory:
		return cfg, cli.Usagef("either --dir or --in-memory is required")
	case c.dir != "" && c.inMemory:
		return cfg, cli.Usagef("--dir and --in-memory are mutually exclusive")
	case c.defaultPartitions < 1:
		return cfg, cli.Usagef("--default-partitions must be at least 1")
	case c.pprof && c.metrics == "":
		return cfg, cli.Usagef("--pprof requires --metrics")
	case c.console.Listen == "" && (c.console.ReadOnly || c.console.PasswordFile != "" || c.console.Login):
		return cfg, cli.Usagef("the --console-* flags require --console")
	}
	var err error
	cfg.Encryption, err = KeySource(c.dirKeys)
	if err != nil {
		return cfg, err
	}
	if c.socket {
		cfg.Socket = leat.UnixSocket()
	}
	cfg.TopicDefaults.Partitions = c.defaultPartitions
	cfg.TopicDefaults.Spread = true // no Go program runs updates in this process
	for _, p := range c.topicDefaults {
		name, value, ok := strings.Cut(p, "=")
		if !ok {
			return cfg, cli.Usagef("--topic-default %q must have the form property=value", p)
		}
		if err := cfg.TopicDefaults.SetProperty(name, value); err != nil {
			return cfg, cli.Usagef("--topic-default: %w", err)
		}
	}
	return cfg, nil
}

func (c *Config) logger(w io.Writer) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(c.logLevel)); err != nil {
		return nil, cli.Usagef("--log-level %q must be debug, info, warn or error", c.logLevel)
	}
	o := &slog.HandlerOptions{Level: level}
	switch c.logFormat {
	case "text":
		return slog.New(slog.NewTextHandler(w, o)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, o)), nil
	}
	return nil, cli.Usagef("--log-format %q must be text or json", c.logFormat)
}
