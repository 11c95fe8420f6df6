//go:build unix

package main

import (
	"bufio"
	"os"
	"os/exec"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/leattest"
)

// TestConsumeIntoHead checks that a group member exits and leaves its group when its output pipe is
// closed, as in "leat consume | head", even if no further record arrives.
func TestConsumeIntoHead(t *testing.T) {
	t.Parallel()
	log := newLog(t)
	brokers := leattest.ServeKafka(t, log)
	mustLeat(t, "1\n2\n3\n", "produce", "t", "--create", "--brokers", brokers)

	r, w, err := os.Pipe()
	require.NoError(t, err)
	p := &child{cmd: exec.Command(os.Args[0], "consume", "t", "--group", "g", "--brokers", brokers)}
	p.cmd.Env = append(os.Environ(), asProgramEnv+"=1")
	p.cmd.Stdout, p.cmd.Stderr = w, p
	require.NoError(t, p.cmd.Start())
	require.NoError(t, w.Close())
	out := bufio.NewReader(r)
	for _, want := range []string{"1\n", "2\n", "3\n"} {
		line, err := out.ReadString('\n')
		require.NoError(t, err, p.diagnostics())
		require.Equal(t, want, line)
	}
	require.NoError(t, r.Close())
	p.await(t)
	require.Empty(t, p.diagnostics())

	g, err := log.DescribeGroup(t.Context(), "g")
	require.NoError(t, err)
	require.Empty(t, g.Members)
	offsets, err := log.GroupOffsets(t.Context(), "g")
	require.NoError(t, err)
	require.Len(t, offsets, 1, "what was read is committed")
}
