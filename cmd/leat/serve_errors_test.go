package main

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/wire/properties"
	"github.com/leatlog/leat/replication"
)

func TestServeErrorsNameFlags(t *testing.T) {
	t.Parallel()
	// Validation rejects each of these before a node binds or dials an address.
	const node = "--node-id 1 --listen 127.0.0.1:1 --raft-listen 127.0.0.1:2 "
	const seeded = node + "--seeds 1=127.0.0.1:2 "
	admin := "--admin root --admin-password-file " + passwordFile(t, "secret") + " "
	for args, want := range map[string]string{
		"--memtable-bytes 1":                            `--memtable-bytes = "1": must be at least`,
		"--producer-id-expiration -1s":                  "--producer-id-expiration = ",
		"--max-transaction-timeout -1s":                 "--max-transaction-timeout = ",
		"--offsets-partitions -1":                       "--offsets-partitions = ",
		"--offsets-retention -1s":                       "--offsets-retention = ",
		"--group-max-members -1":                        "--group-max-members = ",
		"--group-session-timeout -1s":                   "--group-session-timeout = ",
		"--group-heartbeat-interval 1h":                 "--group-heartbeat-interval = ",
		"--group-min-session-timeout 1h":                "to MaxSessionTimeout (--group-max-session-timeout),",
		"--max-connections -1":                          "(--max-connections) must",
		"--max-connections-per-address -1":              "(--max-connections-per-address) must",
		"--max-in-flight -1":                            "(--max-in-flight) must",
		"--max-fetch-sessions -1":                       "(--max-fetch-sessions) must",
		"--max-memory-bytes 1":                          "(--max-memory-bytes) must be at least RequestBytes (--max-request-bytes) and FetchBytes (--max-fetch-bytes)",
		"--idle-timeout -1s":                            "(--idle-timeout) must",
		"--request-timeout -1s":                         "(--request-timeout) must",
		admin + "--super-user User:Join":                `(--super-user): "User:Join" must`,
		admin + "--certificate-names x":                 "(--certificate-names): ",
		admin + "--sasl-enabled-mechanisms OAUTHBEARER": "(--sasl-enabled-mechanisms): OAUTHBEARER needs Tokens (--token-keys)",
		node:                                               "or, with Join (--join), some",
		node + "--seeds 2=127.0.0.1:3":                     `--seeds = "[2]": must include node 1, unless Join (--join) is set`,
		node + "--seeds 1=Seeds":                           `--seeds[1] = "Seeds": must be host:port`,
		node + "--seeds 1=127.0.0.1:3":                     "node 1 in Seeds (--seeds),",
		seeded + "--advertise :1":                          "use RaftListen (--raft-listen) and ClientListen (--listen) to",
		seeded + "--replication-factor 65":                 "--replication-factor = ",
		seeded + "--shards-per-factor 1025":                "--shards-per-factor = ",
		seeded + "--node-session-timeout 1ms":              "must be more than HeartbeatInterval (--node-heartbeat-interval)",
		seeded + "--replace-after 1ms":                     "must be more than SessionTimeout (--node-session-timeout)",
		seeded + "--cluster-id " + strings.Repeat("x", 65): "--cluster-id = ",
	} {
		stderr := failLeat(t, exitUsage, strings.Fields("serve --in-memory --listen 127.0.0.1:0 "+args)...)
		require.Contains(t, stderr, want, args)
	}
}

func TestSettingsNameExistingFields(t *testing.T) {
	type roots struct {
		leat.Config
		Cluster     replication.Config
		KafkaLimits leat.KafkaLimits
		KafkaAccess leat.KafkaAccess
	}
	for _, s := range properties.Settings {
		typ := reflect.TypeFor[roots]()
		for name := range strings.SplitSeq(s.Field, ".") {
			if typ.Kind() == reflect.Pointer {
				typ = typ.Elem()
			}
			f, ok := typ.FieldByName(name)
			require.True(t, ok, s.Field)
			typ = f.Type
		}
		require.Equal(t, s.Name != "" && typ == reflect.TypeFor[time.Duration](), s.Unit != "", "the unit of %s", s.Field)
	}
}
