package lifecycle

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/directory/dirsocket"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

func socketClient(t *testing.T, dir string) *kgo.Client {
	return fixture.NewKafkaClient(t, dirsocket.Addr, kgo.MetadataMinAge(10*time.Millisecond),
		kgo.Dialer(func(ctx context.Context, _, addr string) (net.Conn, error) { return dirsocket.Dial(ctx, dir, addr) }))
}

func TestSocketFollowsTheOwner(t *testing.T) {
	ctx, cfg := fixture.Context(t), leat.Config{Dir: filepath.Join(t.TempDir(), strings.Repeat("d", 150)), Socket: leat.UnixSocket()}
	old := fixture.Open(t, cfg)
	fixture.CreateTopic(t, old, "t", leat.TopicConfig{})
	_, err := leat.Open(ctx, cfg)
	require.ErrorIs(t, err, leat.ErrLocked)
	opened := make(chan *leat.Log, 1)
	openWaiting(t, cfg, opened)
	client := socketClient(t, cfg.Dir)
	require.NoError(t, client.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: []byte("a")}).FirstErr())
	require.NoError(t, old.Close())
	require.NoError(t, client.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: []byte("b")}).FirstErr())
	next := <-opened
	require.Equal(t, []string{"a", "b"}, fixture.CommittedValues(t, next, "t"))
	require.NoError(t, next.Close())
	require.NoDirExists(t, filepath.Join(cfg.Dir, dirsocket.Dir))
}

func TestCopiesOmitTheSocket(t *testing.T) {
	ctx, dir, to, bucket := fixture.Context(t), t.TempDir(), t.TempDir(), leat.DirBucket(t.TempDir())
	l := fixture.Open(t, leat.Config{Dir: dir, Socket: leat.UnixSocket(), AutoCreateTopics: true, Remote: &leat.RemoteConfig{Bucket: bucket}})
	fixture.Produce(t, l, "t", 0, "a")
	require.NoError(t, l.WaitBackup(ctx))
	require.NoError(t, l.Ready(ctx))
	checkpoint, restored, linked := filepath.Join(to, "checkpoint"), filepath.Join(to, "restored"), filepath.Join(to, "linked")
	require.NoError(t, l.Checkpoint(ctx, checkpoint))
	require.NoError(t, leat.Restore(ctx, bucket, restored, time.Time{}))
	require.NoError(t, l.Close())

	stale, err := dirsocket.Listen(dir, dirsocket.Kafka)
	require.NoError(t, err)
	defer stale.Close()
	require.NoError(t, db.LinkDir(db.Disk(), dir, linked))
	for _, copied := range []string{checkpoint, restored, linked} {
		require.NoFileExists(t, filepath.Join(copied, dirsocket.Dir, string(dirsocket.Kafka)))
		require.Equal(t, []string{"a"}, fixture.CommittedValues(t, fixture.Open(t, leat.Config{Dir: copied}), "t"))
	}
	fixture.Open(t, leat.Config{Dir: dir, Socket: leat.UnixSocket()})
	require.NoError(t, socketClient(t, dir).Ping(ctx))
}

func TestOpenFailsWithoutItsSocket(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, dirsocket.Dir), nil, 0o644))
	_, err := leat.Open(t.Context(), leat.Config{Dir: dir, Socket: leat.UnixSocket()})
	require.ErrorContains(t, err, "creating the socket")
	fixture.Open(t, leat.Config{Dir: dir})
	require.ErrorIs(t, leat.Config{InMemory: true, Socket: leat.UnixSocket()}.Validate(), leat.ErrInvalidConfig)
}
