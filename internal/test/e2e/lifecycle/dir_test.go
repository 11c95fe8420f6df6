package lifecycle

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// A relative Dir is resolved at Open.
func TestRelativeDirSurvivesChdir(t *testing.T) {
	home := t.TempDir()
	t.Chdir(home)
	l, err := leat.Open(t.Context(), leat.Config{Dir: "log", MemTableBytes: 1 << 20})
	require.NoError(t, err)
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	p, err := l.NewProducer()
	require.NoError(t, err)
	elsewhere := t.TempDir()
	t.Chdir(elsewhere)
	for range 40 { // enough for new write-ahead log files and flushes
		_, err = p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: make([]byte, 200<<10)})
		require.NoError(t, err)
	}
	require.NoError(t, l.Close())
	left, err := os.ReadDir(elsewhere)
	require.NoError(t, err)
	require.Empty(t, left)
	l, err = leat.Open(t.Context(), leat.Config{Dir: filepath.Join(home, "log")})
	require.NoError(t, err)
	topic, err := l.Topic(t.Context(), "t")
	require.NoError(t, err)
	part, err := topic.Partition(0)
	require.NoError(t, err)
	info, err := part.Info(t.Context())
	require.NoError(t, err)
	require.Equal(t, leat.Offset(40), info.HighWatermark)
	require.NoError(t, l.Close())
}

// The lock applies to every path of a directory.
func TestDirUnderAnotherNameIsLocked(t *testing.T) {
	home := t.TempDir()
	t.Chdir(home)
	l, err := leat.Open(t.Context(), leat.Config{Dir: filepath.Join(home, "log")})
	require.NoError(t, err)
	require.NoError(t, os.Symlink("log", "link"))
	for _, name := range []string{"log", "./log", "link", filepath.Join(home, "link", "."), "log/../log"} {
		_, err := leat.Open(t.Context(), leat.Config{Dir: name})
		require.ErrorIs(t, err, leat.ErrLocked, name)
	}
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	require.NoError(t, l.Close())
}

func TestCheckpointToDirWithTrailingSeparator(t *testing.T) {
	l, to := fixture.Open(t, leat.Config{Dir: t.TempDir()}), filepath.Join(t.TempDir(), "copy")
	fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	require.NoError(t, fixture.Server(l).Checkpoint(t.Context(), to+string(filepath.Separator)))
	fixture.Topic(t, fixture.Open(t, leat.Config{Dir: to}), "t")
}
