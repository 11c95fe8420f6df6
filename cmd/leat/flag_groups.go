package main

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// flagGroup is a heading in a command's help, with the names of its flags.
type flagGroup struct {
	title string
	names []string
}

// serveFlagGroups has every flag of serveConfig once, in the order of the help and of the manual.
var serveFlagGroups = []flagGroup{
	{"Configuration", []string{"config", "check"}},
	{"Data directory", []string{"dir", "dir-key-file", "in-memory", "wait-for-lock", "socket"}},
	{"Listeners and TLS", []string{"listen", "advertise", "tls-cert", "tls-key", "tls-client-ca", "insecure", "allow-dial", "listener"}},
	{"Authentication and ACLs", []string{"authorize", "admin", "admin-password-file", "reset-admin-password", "super-user",
		"allow-anonymous", "allow-without-rule", "session-lifetime", "certificate-names", "sasl-enabled-mechanisms", "require-sasl",
		"token-keys", "token-issuer", "token-audience", "token-user-claim", "no-authentication"}},
	{"Topics and producers", []string{"auto-create-topics", "delete-topics", "default-partitions", "topic-default",
		"max-transaction-timeout", "producer-id-expiration"}},
	{"Retention and maintenance", []string{"reset-deletion-policy", "retention-check-interval", "compaction-interval",
		"compaction-bytes-per-second", "scrub-bytes-per-second"}},
	{"Consumer groups", []string{"group-heartbeat-interval", "group-session-timeout", "group-initial-rebalance-delay", "group-max-members",
		"group-min-session-timeout", "group-max-session-timeout", "offsets-partitions", "offsets-retention"}},
	{"Cluster membership", []string{"node-id", "seeds", "join", "cluster-id", "raft-listen", "raft-advertise", "raft-tls-ca", "moved-from",
		"node-heartbeat-interval", "node-session-timeout"}},
	{"Replication", []string{"replication-factor", "rack", "shards-per-factor", "snapshot-bytes-per-second", "replace-after", "no-balancing"}},
	{"Backup and tiered storage", []string{"bucket", "bucket-key-file", "bucket-allow-unencrypted", "bucket-interval", "bucket-retention", "bucket-name",
		"bucket-read-only", "bucket-take-over", "end-backup"}},
	{"Memory", []string{"memory-budget", "cache-bytes", "tail-cache-bytes", "memtable-bytes"}},
	{"Limits for clients", []string{"max-connections", "max-connections-per-address", "max-in-flight", "max-fetch-sessions",
		"max-share-sessions", "max-request-bytes", "max-fetch-bytes", "max-memory-bytes", "idle-timeout", "request-timeout"}},
	{"Monitoring and logging", []string{"metrics", "probes", "pprof", "log-level", "log-format"}},
	{"Web console", []string{"console", "console-read-only", "console-password-file", "console-login", "schema-registry", "schema-registry-ca"}},
}

// of returns the flags of all that belong to g, in the order of g.
func (g flagGroup) of(all *pflag.FlagSet) *pflag.FlagSet {
	flags := pflag.NewFlagSet(g.title, pflag.ContinueOnError)
	flags.SortFlags = false
	for _, name := range g.names {
		if f := all.Lookup(name); f != nil {
			flags.AddFlag(f)
		}
	}
	return flags
}

// groupFlags makes the help of cmd list its flags under the headings of groups. The flags without a
// group, such as --help, follow them.
func groupFlags(cmd *cobra.Command, groups []flagGroup) {
	cmd.SetUsageFunc(func(cmd *cobra.Command) error {
		other := flagGroup{title: "Other flags"}
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if !slices.ContainsFunc(groups, func(g flagGroup) bool { return slices.Contains(g.names, f.Name) }) {
				other.names = append(other.names, f.Name)
			}
		})
		var usage strings.Builder
		fmt.Fprintf(&usage, "Usage:\n  %s\n\nExamples:\n%s\n", cmd.UseLine(), cmd.Example)
		for _, g := range slices.Concat(groups, []flagGroup{other}) {
			fmt.Fprintf(&usage, "\n%s:\n%s", g.title, g.of(cmd.LocalFlags()).FlagUsages())
		}
		_, err := fmt.Fprintf(cmd.OutOrStderr(), "%s\nGlobal Flags:\n%s", usage.String(), cmd.InheritedFlags().FlagUsages())
		return err
	})
}
