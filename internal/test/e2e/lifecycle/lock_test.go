package lifecycle

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/procs"
)

// Another process cannot open a directory that this process has open.
func TestASecondProcessIsLockedOut(t *testing.T) {
	dir := t.TempDir()
	l := fixture.Open(t, leat.Config{Dir: dir})
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	out, err := procs.StartTest(t, "TestLockedOutChild", dir).Output()
	require.NoError(t, err, "%s", out)
	require.Contains(t, out, "--- PASS: TestLockedOutChild")
	p, err := l.NewProducer()
	require.NoError(t, err)
	_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t"})
	require.NoError(t, err, "the first is not disturbed")
}

// TestLockedOutChild is the second process.
func TestLockedOutChild(t *testing.T) {
	dir := procs.TestArgs(t)[0]
	_, err := leat.Open(t.Context(), leat.Config{Dir: dir})
	require.ErrorIs(t, err, leat.ErrLocked)
	require.ErrorContains(t, err, dir)
	require.False(t, errors.Is(err, leat.ErrCorrupt))
}
