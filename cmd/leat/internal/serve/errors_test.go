package serve

import (
	"errors"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"
)

func TestFlagErrorText(t *testing.T) {
	for text, want := range map[string]string{
		"check Config.Cluster.TLS and Seeds: EOF":               "check TLS (--tls-cert, --tls-key, --raft-tls-ca) and --seeds: EOF",
		"my Join/data: cannot be opened without Config.Cluster": "my Join/data: cannot be opened without --node-id",
		`topic "a \" Seeds" in /etc/Seeds and ca.Seeds`:         `topic "a \" Seeds" in /etc/Seeds and ca.Seeds`,
	} {
		cause := errors.New(text)
		err := (&Config{dir: "my Join/data"}).WithFlagNames(cause)
		require.EqualError(t, err, want)
		require.ErrorIs(t, err, cause)
	}
}

func TestServeLogsNameFlags(t *testing.T) {
	for _, format := range []string{"text", "json"} {
		var out strings.Builder
		logger, err := (&Config{logLevel: "info", logFormat: format}).logger(&out)
		require.NoError(t, err)
		logger.With("node", 1).Warn("add the other nodes to the seeds, or set Join", "limit", "Limits.ConnectionsPerAddr", "topic", "Seeds",
			"err", errors.New("timed out (Limits.RequestTimeout, Limits.MemoryBytes, Limits.MemoryBytesPerAddr)"))
		for _, want := range []string{"or set --join", "--max-connections-per-address", "Seeds", "timed out (--request-timeout, --max-memory-bytes)"} {
			require.Contains(t, out.String(), want, format)
		}
	}
}

func TestFieldFlagsExist(t *testing.T) {
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	new(Config).addFlags(flags)
	for field, text := range fieldFlags {
		for _, m := range regexp.MustCompile(`--([a-z-]+)`).FindAllStringSubmatch(text, -1) {
			require.NotNil(t, flags.Lookup(m[1]), "%s: %s", field, m[0])
		}
	}
}
