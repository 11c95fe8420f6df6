package serve

import "github.com/leatlog/leat/cmd/leat/internal/cli"

// FlagGroups has every flag of Config once, in the order of the help and of the manual.
var FlagGroups = []cli.FlagGroup{
	{Title: "Configuration", Names: []string{"config", "check"}},
	{Title: "Data directory", Names: []string{"dir", "dir-key-file", "in-memory", "wait-for-lock", "socket"}},
	{Title: "Listeners and TLS", Names: []string{"listen", "advertise", "tls-cert", "tls-key", "tls-client-ca", "insecure", "allow-dial", "listener"}},
	{Title: "Authentication and ACLs", Names: []string{"authorize", "admin", "admin-password-file", "reset-admin-password", "super-user",
		"allow-anonymous", "allow-without-rule", "session-lifetime", "certificate-names", "sasl-enabled-mechanisms", "require-sasl",
		"token-keys", "token-issuer", "token-audience", "token-user-claim", "no-authentication"}},
	{Title: "Topics and producers", Names: []string{"auto-create-topics", "delete-topics", "default-partitions", "topic-default",
		"max-transaction-timeout", "producer-id-expiration"}},
	{Title: "Retention and maintenance", Names: []string{"reset-deletion-policy", "retention-check-interval", "compaction-interval",
		"compaction-bytes-per-second", "scrub-bytes-per-second"}},
	{Title: "Consumer groups", Names: []string{"group-heartbeat-interval", "group-session-timeout", "group-initial-rebalance-delay", "group-max-members",
		"group-min-session-timeout", "group-max-session-timeout", "offsets-partitions", "offsets-retention"}},
	{Title: "Cluster membership", Names: []string{"node-id", "seeds", "join", "cluster-id", "raft-listen", "raft-advertise", "raft-tls-ca", "moved-from",
		"node-heartbeat-interval", "node-session-timeout"}},
	{Title: "Replication", Names: []string{"replication-factor", "rack", "shards-per-factor", "snapshot-bytes-per-second", "replace-after", "no-balancing"}},
	{Title: "Backup and tiered storage", Names: []string{"bucket", "bucket-key-file", "bucket-allow-unencrypted", "bucket-interval", "bucket-retention", "bucket-name",
		"bucket-read-only", "bucket-take-over", "end-backup"}},
	{Title: "Memory", Names: []string{"memory-budget", "cache-bytes", "tail-cache-bytes", "memtable-bytes"}},
	{Title: "Limits for clients", Names: []string{"max-connections", "max-connections-per-address", "max-in-flight", "max-fetch-sessions",
		"max-share-sessions", "max-request-bytes", "max-fetch-bytes", "max-memory-bytes", "idle-timeout", "request-timeout"}},
	{Title: "Monitoring and logging", Names: []string{"metrics", "probes", "pprof", "log-level", "log-format"}},
	{Title: "Web console", Names: []string{"console", "console-read-only", "console-password-file", "console-login", "schema-registry", "schema-registry-ca"}},
}
