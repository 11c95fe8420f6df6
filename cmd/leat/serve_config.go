package main

import (
	"cmp"
	"io"
	"log/slog"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/leatlog/leat"
)

// serveConfig is what serve's flags, and its config file by the same names, say.
type serveConfig struct {
	dir      string
	inMemory bool

	listen    string
	advertise string
	tls       serveTLS
	insecure  bool
	access    serveAccess

	cluster serveCluster

	autoCreateTopics   bool
	deleteTopics       bool
	transactionTimeout time.Duration
	defaultPartitions  int
	topicDefaults      []string // name=value
	groups             leat.GroupsConfig
	upkeep             serveUpkeep

	cacheBytes, tailCacheBytes, memTableBytes byteSize
	limits                                    leat.KafkaLimits
	requestBytes, fetchBytes, memoryBytes     byteSize

	metrics string
	pprof   bool
	console consoleConfig

	logLevel  string
	logFormat string

	file   string   // with all that
	unused []string // what it has that means nothing here
	notes  []string // where leat differs from a Kafka broker with that file
}

// serveUpkeep is what a Log does by itself, and when.
type serveUpkeep struct {
	retentionInterval, compactionInterval time.Duration
	compactionRate, scrubRate             byteSize
	producerIDExpiration                  time.Duration
}

func (u *serveUpkeep) addFlags(f *pflag.FlagSet) {
	f.DurationVar(&u.retentionInterval, "retention-check-interval", 0, "`time` between two looks at what retention removes (log.retention.check.interval.ms, default 5m)")
	f.DurationVar(&u.compactionInterval, "compaction-interval", 0, "`time` between two looks at what can be compacted (log.cleaner.backoff.ms, default 15s)")
	f.Var(&u.compactionRate, "compaction-bytes-per-second", "what compaction reads and writes (log.cleaner.io.max.bytes.per.second, default 64MiB)")
	f.Var(&u.scrubRate, "scrub-bytes-per-second", "how fast all that is stored is read once a week, to find damage (default 4MiB)")
	f.DurationVar(&u.producerIDExpiration, "producer-id-expiration", 0, "`time` for which a silent producer's sequence is remembered (producer.id.expiration.ms, default 24h)")
}

func (c *serveConfig) addFlags(f *pflag.FlagSet) {
	f.StringVar(&c.dir, "dir", "", "`directory` of the log; it is made if it is missing")
	f.BoolVar(&c.inMemory, "in-memory", false, "keep everything in memory only, instead of --dir")
	f.StringVar(&c.listen, "listen", "127.0.0.1:9092", "`host:port` for Kafka's clients; port 0 takes a free one")
	f.StringVar(&c.advertise, "advertise", "", "`host:port` that clients are told to connect to (default the one of --listen)")
	f.StringVar(&c.tls.cert, "tls-cert", "", "PEM `file` with the certificate to show clients; makes them use TLS")
	f.StringVar(&c.tls.key, "tls-key", "", "PEM `file` with the key of --tls-cert")
	f.StringVar(&c.tls.clientCA, "tls-client-ca", "", "PEM `file` with who signs clients' certificates, beside --raft-tls-ca in a cluster; makes clients show one")
	f.BoolVar(&c.insecure, "insecure", false, "allow addresses that other machines can reach without TLS")
	c.access.addFlags(f)
	c.cluster.addFlags(f)
	f.BoolVar(&c.autoCreateTopics, "auto-create-topics", true, "make a topic when a client uses it first (auto.create.topics.enable)")
	f.BoolVar(&c.deleteTopics, "delete-topics", true, "let clients and the console delete topics (delete.topic.enable)")
	f.IntVar(&c.defaultPartitions, "default-partitions", 1, "`partitions` of topics that do not say how many (num.partitions)")
	f.StringArrayVar(&c.topicDefaults, "topic-default", nil, "`property=value` that topics inherit, by Kafka's names, such as retention.ms=86400000; may be repeated")
	f.DurationVar(&c.groups.HeartbeatInterval, "group-heartbeat-interval", 0, "`time` between two heartbeats of a member of KIP-848's protocol, which sets the pace of its rebalances (group.consumer.heartbeat.interval.ms, default 5s)")
	f.DurationVar(&c.groups.SessionTimeout, "group-session-timeout", 0, "`time` after which such a member that is silent is removed (group.consumer.session.timeout.ms, default 45s)")
	f.DurationVar(&c.groups.InitialRebalanceDelay, "group-initial-rebalance-delay", 0, "`time` that an empty group of the classic protocol waits for more members, negative for none (group.initial.rebalance.delay.ms, default 3s)")
	f.IntVar(&c.groups.MaxMembers, "group-max-members", 0, "`members` of a group at most (group.consumer.max.size, default 1000)")
	f.DurationVar(&c.groups.MinSessionTimeout, "group-min-session-timeout", 0, "least session timeout of a member of the classic protocol (group.min.session.timeout.ms, default 6s)")
	f.DurationVar(&c.groups.MaxSessionTimeout, "group-max-session-timeout", 0, "largest one (group.max.session.timeout.ms, default 30m)")
	f.IntVar(&c.groups.OffsetsPartitions, "offsets-partitions", 0, "`partitions` of __consumer_offsets, fixed when the first group is made (offsets.topic.num.partitions, default 50)")
	f.DurationVar(&c.groups.OffsetsRetention, "offsets-retention", 0, "`time` for which the offsets of an empty group are kept (offsets.retention.minutes, default 168h)")
	f.DurationVar(&c.transactionTimeout, "max-transaction-timeout", 0, "longest transaction timeout that a producer may request (transaction.max.timeout.ms, default 1h)")
	c.upkeep.addFlags(f)
	f.Var(&c.cacheBytes, "cache-bytes", "cache of blocks read from disk (default 32MiB)")
	f.Var(&c.tailCacheBytes, "tail-cache-bytes", "newest batches kept in memory for consumers that follow (default 16MiB)")
	f.Var(&c.memTableBytes, "memtable-bytes", "size of a memtable, of which up to four exist (default 16MiB)")
	f.IntVar(&c.limits.Connections, "max-connections", 0, "connections at a time (default 10000)")
	f.IntVar(&c.limits.ConnectionsPerAddr, "max-connections-per-address", 0, "connections at a time from one address (default 5000)")
	f.IntVar(&c.limits.InFlight, "max-in-flight", 0, "requests of a connection that are not answered yet (default 16)")
	f.IntVar(&c.limits.FetchSessions, "max-fetch-sessions", 0, "fetch sessions that are remembered (max.incremental.fetch.session.cache.slots, default 1000)")
	f.Var(&c.requestBytes, "max-request-bytes", "size of a request (default 100MiB)")
	f.Var(&c.fetchBytes, "max-fetch-bytes", "records in the answer to a fetch (default 16MiB)")
	f.Var(&c.memoryBytes, "max-memory-bytes", "all requests together, and as much again the answers (default 256MiB)")
	f.DurationVar(&c.limits.IdleTimeout, "idle-timeout", 0, "close connections without a request for so long (default 10m)")
	f.DurationVar(&c.limits.RequestTimeout, "request-timeout", 0, "close connections that take longer to send or take a piece (default 30s)")
	f.StringVar(&c.metrics, "metrics", "", "`host:port` for HTTP with /metrics for Prometheus, /healthz and /readyz, such as 127.0.0.1:9308")
	f.BoolVar(&c.pprof, "pprof", false, "serve Go's profiles below /debug/pprof/ of --metrics")
	f.StringVar(&c.console.listen, "console", "", "`host:port` for pages that show the log in a browser, such as "+defaultConsoleAddr)
	c.console.addFlags(f)
	f.StringVar(&c.logLevel, "log-level", "info", "diagnostics to stderr: debug, info, warn or error")
	f.StringVar(&c.logFormat, "log-format", "text", "form of the diagnostics: text or json")
	f.StringVar(&c.file, "config", "", "YAML `file` that sets flags by their names, or a Kafka broker's server.properties; flags given here win")
}

// logConfig returns the config of the Log, or a usageError.
func (c *serveConfig) logConfig(logger *slog.Logger) (leat.Config, error) {
	cfg := leat.Config{
		Dir: c.dir, InMemory: c.inMemory, AutoCreateTopics: c.autoCreateTopics, Logger: logger, Groups: c.groups,
		DisableTopicDeletion: !c.deleteTopics, MaxTransactionTimeout: c.transactionTimeout,
		CacheBytes: int64(c.cacheBytes), TailCacheBytes: int64(cmp.Or(c.tailCacheBytes, serveTailCacheBytes)), MemTableBytes: int64(c.memTableBytes),
		RetentionCheckInterval: c.upkeep.retentionInterval, CompactionInterval: c.upkeep.compactionInterval,
		CompactionBytesPerSecond: int64(c.upkeep.compactionRate), ScrubBytesPerSecond: int64(c.upkeep.scrubRate), ProducerIDExpiration: c.upkeep.producerIDExpiration,
	}
	switch {
	case c.dir == "" && !c.inMemory:
		return cfg, usagef("--dir must name the directory of the log, or --in-memory must be given")
	case c.dir != "" && c.inMemory:
		return cfg, usagef("--dir and --in-memory exclude each other")
	case c.defaultPartitions < 1:
		return cfg, usagef("--default-partitions must be at least 1")
	case c.pprof && c.metrics == "":
		return cfg, usagef("--pprof needs --metrics, which says where to serve")
	case c.console.listen == "" && (c.console.readOnly || c.console.passwordFile != "" || c.console.login):
		return cfg, usagef("--console must say where to serve the console")
	}
	cfg.TopicDefaults.Partitions = c.defaultPartitions
	for _, p := range c.topicDefaults {
		name, value, ok := strings.Cut(p, "=")
		if !ok {
			return cfg, usagef("--topic-default %q must have the form property=value", p)
		}
		if err := cfg.TopicDefaults.SetProperty(name, value); err != nil {
			return cfg, usagef("--topic-default: %w", err)
		}
	}
	return cfg, nil
}

func (c *serveConfig) logger(w io.Writer) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(c.logLevel)); err != nil {
		return nil, usagef("--log-level %q must be debug, info, warn or error", c.logLevel)
	}
	o := &slog.HandlerOptions{Level: level}
	switch c.logFormat {
	case "text":
		return slog.New(slog.NewTextHandler(w, o)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, o)), nil
	}
	return nil, usagef("--log-format %q must be text or json", c.logFormat)
}

// applyFile gives the flags that were not set what --config says.
func (c *serveConfig) applyFile(flags *pflag.FlagSet) error {
	if c.file == "" {
		return nil
	}
	return applyConfigFile(c, flags)
}
