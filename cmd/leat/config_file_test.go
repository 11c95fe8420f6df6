package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/pflag"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/cmd/leat/internal/settings"
)

// TestDecimalFlags passes numbers that pflag would parse as octal.
func TestDecimalFlags(t *testing.T) {
	t.Parallel()
	for in, want := range map[string]int{"010": 10, "-010": -10, "0": 0, "00": 0, "0x10": 16, "7": 7, "08": 8} {
		f := pflag.NewFlagSet("", pflag.ContinueOnError)
		n := f.Int("n", 0, "")
		list := f.Int32Slice("list", nil, "")
		settings.DecimalFlags(f)
		require.NoError(t, f.Parse([]string{"--n=" + in, "--list=" + in + "," + in}), in)
		require.Equal(t, want, *n, in)
		require.Equal(t, []int32{int32(want), int32(want)}, *list, in)
	}
}

// TestServeRejectsKafkaDirectory checks that no log is created in a Kafka broker's log directory.
func TestServeRejectsKafkaDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "meta.properties"), []byte("version=1\n"), 0o600))
	r := leatIn(t, testContext(t), "", "serve", "--listen", "127.0.0.1:0", "--dir", dir)
	require.Equal(t, exitUsage, r.status)
	require.Contains(t, r.stderr, dir+" is a Kafka broker's log directory")
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, entries, 1)
}
