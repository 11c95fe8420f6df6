// Package remote tests the continuous backup, restores and tiered storage.
package remote

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup/archive"
	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/internal/test/testenv"
	"github.com/leatlog/leat/leattest"
)

func TestMain(m *testing.M) { testenv.Main(m) }

var errDown = errors.New("the bucket is down")

func down(context.Context, leattest.BucketRequest) error { return errDown }

// bubble runs a test on virtual time, with an empty bucket.
func bubble(t *testing.T, test func(t *testing.T, b *leattest.Bucket)) {
	t.Parallel()
	runInBubble(t, test)
}

func runInBubble(t *testing.T, test func(t *testing.T, b *leattest.Bucket)) {
	synctest.Test(t, func(t *testing.T) { test(t, leattest.NewBucket()) })
}

// machine has a disk and a connection to a bucket, and runs at most one Log.
type machine struct {
	*leat.Log
	t      *testing.T
	disk   *faultdisk.Disk
	bucket *leattest.Bucket
	remote leat.RemoteConfig
	config leat.Config
	store  *store.Store
	wrote  bool // since open
}

const dataDir = "leat"

func newMachine(t *testing.T, b *leattest.Bucket, name string) *machine {
	m := &machine{t: t, disk: faultdisk.New(1), bucket: b.Client()}
	m.remote = leat.RemoteConfig{Bucket: m.bucket, Name: name, AllowUnencrypted: true}
	m.config = leat.Config{Dir: dataDir, Encryption: testenv.Encryption(), AutoCreateTopics: true, MemTableBytes: 1 << 20, Remote: &m.remote, CompactionInterval: time.Hour}
	seam.Of(&m.config).ApartBytes = 2 << 10
	seam.Of(&m.config).StoreOpened = func(s *store.Store) { m.store = s }
	t.Cleanup(m.kill)
	return m
}

func (m *machine) open() error { return m.openUntil(m.t.Context()) }

func (m *machine) openUntil(ctx context.Context) (err error) {
	cfg := m.config
	seam.Of(&cfg).FS, m.wrote = m.disk.FS(), false
	m.Log, err = leat.Open(ctx, cfg)
	return err
}

func (m *machine) start() *machine {
	m.t.Helper()
	require.NoError(m.t, m.open())
	return m
}

func (m *machine) stop() {
	m.t.Helper()
	require.NoError(m.t, m.Close())
	m.Log = nil
}

// kill cuts the power.
func (m *machine) kill() {
	if m.Log == nil {
		return
	}
	m.bucket.SetFault(down)
	m.disk.Crash(0)
	_ = m.Close() // of a dead process
	m.Log = nil
	m.bucket.SetFault(nil)
}

var noise = func() []byte {
	b := make([]byte, 2<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b)
	return b
}()

// value is the record at an offset.
func value(at leat.Offset, size int) []byte {
	return append(binary.BigEndian.AppendUint64(nil, uint64(at)), noise[at%1000*500:][:size-8]...)
}

// fill appends batches of one record each to a topic with one partition, and returns its end offset.
func fill(t *testing.T, l *leat.Log, topic string, batches, size int) leat.Offset {
	t.Helper()
	end := endOf(t, l, topic)
	p, err := l.NewProducer()
	require.NoError(t, err)
	defer p.Close()
	for range batches {
		_, err := p.ProduceSync(t.Context(), leat.Record{Topic: topic, Value: value(end, size)})
		require.NoError(t, err)
		end++
	}
	return end
}

func endOf(t *testing.T, l *leat.Log, topic string) leat.Offset {
	t.Helper()
	tp, err := l.Topic(t.Context(), topic)
	if errors.Is(err, leat.ErrUnknownTopic) {
		return 0
	}
	require.NoError(t, err)
	return fixture.Bounds(t, tp, 0)[1]
}

// read checks the records that fill has written, and returns their range.
func read(ctx context.Context, l *leat.Log, topic string) (from, to leat.Offset, err error) {
	c, err := l.NewConsumer(leat.Assign(topic), leat.StartAt(leat.Earliest))
	if err != nil {
		return 0, 0, err
	}
	defer c.Close()
	for r, err := range c.RecordsToEnd(ctx) {
		if err != nil {
			return from, to, err
		}
		if to == 0 {
			from, to = r.Offset, r.Offset
		}
		if r.Offset != to || !bytes.Equal(r.Value, value(to, len(r.Value))) {
			return from, to, errors.New("wrong record")
		}
		to++
	}
	return from, to, nil
}

func (m *machine) end(topic string) leat.Offset {
	m.t.Helper()
	_, to, err := read(m.t.Context(), m.Log, topic)
	require.NoError(m.t, err)
	return to
}

// write fills the topic "s", and waits for the backup.
func (m *machine) write(batches, size int) leat.Offset {
	m.t.Helper()
	end := fill(m.t, m.Log, "s", batches, size)
	require.NoError(m.t, m.WaitBackup(m.t.Context()))
	if !m.wrote { // the first collection appends a log object, which must not race with the test's next step
		m.wrote = true
		synctest.Wait()
	}
	return end
}

// restore restores a time to the machine's disk.
func (m *machine) restore(at time.Time) error {
	return archive.Restore(m.t.Context(), m.remote.Bucket, archive.Target{FS: m.disk.FS(), Dir: dataDir, Keys: testenv.Keys(), Progress: func(archive.Progress) {}}, at)
}

// restoredEnd returns the end of the topic "s" at a time.
func restoredEnd(t *testing.T, b *leattest.Bucket, at time.Time) leat.Offset {
	t.Helper()
	m := newMachine(t, b, "copy")
	require.NoError(t, m.restore(at))
	m.remote.ReadOnly = true
	defer m.start().stop()
	return m.end("s")
}

func names(t *testing.T, b leat.Bucket, prefix string) (all []string) {
	t.Helper()
	for name, err := range b.List(t.Context(), prefix) {
		require.NoError(t, err)
		all = append(all, name)
	}
	return all
}

// damage deletes an object or flips one of its bits, and returns a function that puts it back.
func damage(t *testing.T, b leat.Bucket, name string, remove bool) (repair func()) {
	t.Helper()
	good, err := bucket.Get(t.Context(), b, name, 0, bucket.ToEnd, nil)
	require.NoError(t, err)
	require.NoError(t, b.Delete(t.Context(), name))
	if !remove {
		bad := slices.Clone(good)
		bad[len(bad)/2] ^= 1
		require.NoError(t, bucket.Put(t.Context(), b, name, bad))
	}
	return func() {
		require.NoError(t, b.Delete(t.Context(), name))
		require.NoError(t, bucket.Put(t.Context(), b, name, good))
	}
}
