package serve

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
)

func TestWithFlag(t *testing.T) {
	for property, want := range map[string]string{
		"MemTableBytes":    `--memtable-bytes`,
		"Cluster.Seeds[1]": `--seeds[1]`,
		"Cluster.TLS":      `--tls-cert, --tls-key, --raft-tls-ca`,
		"retention.ms":     `leat: invalid config: "retention.ms"`,
	} {
		cause := fmt.Errorf("listener: %w", &leat.ConfigError{Property: property, Value: "Seeds", Rule: "must be valid"})
		err := withFlag(cause)
		require.EqualError(t, err, "listener: "+want+` = "Seeds": must be valid`)
		require.ErrorIs(t, err, cause)
	}
	require.NoError(t, withFlag(nil))
}

// The library's messages name a setting as in "Join (--join)".
func TestFlagsInMessagesExist(t *testing.T) {
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	new(Config).addFlags(flags)
	texts := slices.Collect(maps.Values(otherFlags))
	afterField := regexp.MustCompile(`[A-Z]\w+ \((--[-a-z]+(?:, --[-a-z]+)*)\)`)
	for _, pattern := range []string{"*.go", "replication/*.go", "internal/*/*.go", "internal/*/*/*.go"} {
		files, err := filepath.Glob("../../../../" + pattern)
		require.NoError(t, err)
		for _, file := range files {
			source, err := os.ReadFile(file)
			require.NoError(t, err)
			for _, m := range afterField.FindAllStringSubmatch(string(source), -1) {
				texts = append(texts, m[1])
			}
		}
	}
	require.Contains(t, texts, "--join")
	flagName := regexp.MustCompile(`--([a-z-]+)`)
	for _, text := range texts {
		for _, m := range flagName.FindAllStringSubmatch(text, -1) {
			assert.NotNil(t, flags.Lookup(m[1]), text)
		}
	}
}
