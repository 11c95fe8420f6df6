package store

import (
	"bytes"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/layout"
)

func openTapped(t testing.TB, o db.TapOptions) (*Store, *db.Tap) {
	s, err := Open(db.Options{Dir: "tapped", FS: db.NewMemFS()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	tap := s.NewTap(o)
	tap.Resume()
	return s, tap
}

func setBytes(t testing.TB, s *Store, n int) {
	require.NoError(t, s.Update(func(tx *Tx) error { return tx.Set("x", make([]byte, n)) }))
}

func TestTapPausesForWhatItCannotReplay(t *testing.T) {
	for name, change := range map[string]func(s *Store) error{
		"ingestion": func(s *Store) error { return s.Ingest(nil) },
		"merge": func(s *Store) error {
			return s.WriteDirectly(true, func(b *kv.Batch) error { return kv.PebbleBatch(b).Merge(keys.Meta("x"), nil, nil) })
		},
		"overflow": func(s *Store) error { return s.Update(func(tx *Tx) error { return tx.Set("x", make([]byte, 1<<20)) }) },
	} {
		t.Run(name, func(t *testing.T) {
			s, tap := openTapped(t, db.TapOptions{BufferBytes: 1 << 20, FullBytes: 1 << 20})
			setBytes(t, s, 1)
			before := tap.State()
			require.NoError(t, before.Paused)
			require.NoError(t, change(s))
			setBytes(t, s, 1)
			after := tap.State()
			require.Error(t, after.Paused)
			require.Zero(t, after.Commits)
			require.Greater(t, after.End, before.End+1)
		})
	}
}

func TestSmallTapKeepsOneLargeCommit(t *testing.T) {
	s, tap := openTapped(t, db.TapOptions{BufferBytes: 10_000, BufferBytesMax: 100_000, FullBytes: 10_000})
	for _, size := range []int{1, 30_000, 1} {
		setBytes(t, s, size)
		require.NoError(t, tap.State().Paused)
	}
	setBytes(t, s, 30_000)
	require.ErrorIs(t, tap.State().Paused, db.ErrTapOverflow)
}

func TestBackgroundWorkWaitsForTheTap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, tap := openTapped(t, db.TapOptions{BufferBytes: 10_000, FullBytes: 10_000})
		waited := func() time.Duration {
			began := time.Now()
			require.NoError(t, s.AwaitTap(t.Context()))
			return time.Since(began)
		}
		setBytes(t, s, 3000)
		time.AfterFunc(time.Second, func() { _, _, _ = tap.Take(nil, tap.End(), 1) })
		require.Equal(t, time.Second, waited())
		setBytes(t, s, 3000)
		require.Equal(t, db.TapStall, waited())
		require.Zero(t, waited(), "the reader has stalled")
	})
}

func replayBatch(r *Replayer, repr []byte) error {
	_, err := r.Apply(append(binary.BigEndian.AppendUint32(make([]byte, 8), uint32(len(repr))), repr...))
	return err
}

func TestReplayerRejectsMalformedBatches(t *testing.T) {
	r, err := OpenReplayer(db.Options{Dir: "replayed", FS: db.NewMemFS()})
	require.NoError(t, err)
	s, _ := openTapped(t, db.TapOptions{})
	b := s.KV().NewBatch()
	long := bytes.Repeat([]byte{0xfe}, 200) // its length takes two bytes
	require.NoError(t, errors.Join(b.Set(long, long), b.LogData(long), b.Delete(long)))
	whole := b.Repr()
	for n := range len(whole) { // a cut between operations leaves the count too high
		require.ErrorIs(t, replayBatch(r, whole[:n]), db.ErrBadCommit, "the first %d bytes", n)
	}
	uncounted := append(bytes.Clone(whole), byte(pebble.InternalKeyKindDelete), 1, 0xfe)
	require.ErrorIs(t, replayBatch(r, uncounted), db.ErrBadCommit)
	endless := append(bytes.Clone(whole), byte(pebble.InternalKeyKindDelete))
	for range 2 * binary.MaxVarintLen64 {
		endless = append(endless, 0x80) // the length continues
		require.ErrorIs(t, replayBatch(r, endless), db.ErrBadCommit)
	}
	keyless := r.s.KV().NewBatch()
	require.NoError(t, keyless.RangeKeyDelete(nil, long))
	require.ErrorIs(t, replayBatch(r, keyless.Repr()), db.ErrBadCommit)
	require.NoError(t, replayBatch(r, whole))
	require.NoError(t, r.Close())
}

// A restore checks the structure of a commit, but not that of its keys.
func TestOpenSurvivesMalformedKeys(t *testing.T) {
	for kind := range byte(keys.Kinds + 1) {
		for _, n := range []int{0, 1, 8, 9, 16, 17, 24} {
			for _, fill := range []byte{0, 0xff} {
				key := append([]byte{kind}, bytes.Repeat([]byte{fill}, n)...)
				t.Run(hex.EncodeToString(key), func(t *testing.T) {
					o := db.Options{Dir: "replayed", FS: db.NewMemFS(), MemTableBytes: 1 << 20}
					r, err := OpenReplayer(o)
					require.NoError(t, err)
					b := r.s.KV().NewBatch()
					require.NoError(t, errors.Join(b.Set(key, nil), replayBatch(r, b.Repr()), r.Close()))
					if s, err := Open(o); !errors.Is(err, storetype.ErrCorrupt) {
						require.NoError(t, err)
						require.NoError(t, s.Close())
					}
				})
			}
		}
	}
}

func TestHighValueFileNumbersOverwriteNothing(t *testing.T) {
	large := func(c string) string { return strings.Repeat(c, 2*minValueLogCommit) }
	for _, n := range []uint64{math.MaxUint64, math.MaxUint64 - 1} {
		o := db.Options{Dir: "log", FS: db.NewMemFS()}
		s, p := openPartition(t, o)
		appendTo(t, p, sealed(t, -1, -1, -1, 1, large("a")))
		require.NoError(t, s.Close())
		r, err := OpenReplayer(o)
		require.NoError(t, err)
		b := r.s.KV().NewBatch()
		require.NoError(t, errors.Join(b.Set(keys.Value(n, 0, 0), nil), replayBatch(r, b.Repr()), r.Close()))

		s, p = openPartition(t, o)
		for range 3 {
			appendTo(t, p, sealed(t, -1, -1, -1, 1, large("b")))
			s.Values().Roll()
		}
		require.NoError(t, s.Close())
		s, p = openPartition(t, o)
		require.Equal(t, large("a"), values(t, p, 0)[0])

		s.Values().AddMissing(math.MaxUint64) // as if the directory had this file
		_, err = s.Values().Write([]byte(large("c")))
		require.ErrorContains(t, err, "no higher file number")
		require.ErrorContains(t, s.Close(), "no higher file number")
	}
}

func FuzzReplayer(f *testing.F) {
	s, tap := openTapped(f, db.TapOptions{BufferBytes: 1 << 20, FullBytes: 1 << 20})
	setBytes(f, s, 10)
	commits, _, err := tap.Take(nil, tap.End(), 1<<20)
	require.NoError(f, err)
	f.Add(commits)
	f.Add(commits[:len(commits)-1])
	f.Fuzz(func(t *testing.T, commits []byte) {
		o := db.Options{Dir: "replayed", FS: db.NewMemFS()}
		r, err := OpenReplayer(o)
		require.NoError(t, err)
		rest, err := r.Apply(commits)
		if closed := r.Close(); err == nil {
			require.Less(t, len(rest), len(commits))
			require.NoError(t, closed)
			if s, err := Open(o); err == nil { // the commit may have changed any setting
				require.NoError(t, s.Close())
			}
		}
	})
}

func FuzzRemoteRef(f *testing.F) {
	f.Add((&layout.RemoteRef{Segment: Segment{End: 9, Hash: 1 << 63, Size: 100}, Position: 30, Size: 70, MaxTimestamp: -1}).Encode())
	f.Add(layout.TieredMark{To: 9, BytesTotal: 100}.Encode())
	f.Fuzz(func(t *testing.T, v []byte) {
		if r, ok := layout.DecodeRemoteRef(v); ok {
			require.Equal(t, v, r.Encode())
			require.LessOrEqual(t, int64(r.Position)+int64(r.Size), int64(r.Segment.Size))
		}
		if m, ok := layout.DecodeTieredMark(v); ok {
			require.Equal(t, v, m.Encode())
		}
	})
}
