package store

import (
	"bytes"
	"fmt"
	"io"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base/binfmt"
	"github.com/leatlog/leat/internal/store/db"
)

// Compaction can grow batches, which changes the cumulative bytes in a replica's later index entries.
func TestTransferKeepsIndexTotalsAscending(t *testing.T) {
	t.Parallel()
	var tombstones []string
	for i := range 100 {
		tombstones = append(tombstones, fmt.Sprint(i), "-")
	}
	r, lagging := newReplica(t, openMem(t, db.NewMemFS()), 16), newReplica(t, openMem(t, db.NewMemFS()), 16)
	for _, r := range []*replica{r, lagging} {
		r.create(7)
		r.put(7, tombstones...)
	}
	require.NoError(t, lagging.s.RemoveLogTo(16, 1, math.MaxUint64))
	st, err := lagging.partition(7).Compact(t.Context(), CompactOptions{Now: r.now, DeleteRetention: 24 * time.Hour})
	require.NoError(t, err)
	require.Less(t, st.BytesRemoved, int64(-200))
	lagging.put(7, "a", "1")
	r.put(7, "a", "1")
	r.put(7, "b", "2")
	newTransfer(t, r.s, lagging.s, 1<<30).complete(t, true)
}

// FuzzTransfer checks that neither side panics on any input from the other.
func FuzzTransfer(f *testing.F) {
	source, err := Open(db.Options{Dir: "log", FS: withWindowsRules(db.NewMemFS())})
	require.NoError(f, err)
	f.Cleanup(func() { require.NoError(f, source.Close()) })
	r := newReplica(f, source, 16)
	r.createTable(7)
	r.put(7, "a", "1")
	first := export(f, source, 16)
	r.put(7, "b", "2")
	require.NoError(f, source.Flush())
	receiver := func(t testing.TB) *Store {
		s, err := Open(db.Options{Dir: "log", FS: withWindowsRules(db.NewMemFS())})
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, s.Close()) })
		_, err = importShard(s, 16, bytes.NewReader(first), nil, nil)
		require.NoError(t, err)
		return s
	}
	// The input has the frames without their checksums: kind, length, body.
	var frames []byte
	x := newTransfer(f, source, receiver(f), 1)
	x.before = func(stream *bytes.Buffer) {
		in := frameReader{r: bytes.NewReader(stream.Bytes()), resumes: true}
		require.NoError(f, in.begin())
		for kind, body, err := in.frame(); err == nil; kind, body, err = in.frame() {
			frames = binfmt.AppendBytes(append(frames, kind), body)
		}
	}
	to, err := x.to.ReceiveShard(16, 1)
	require.NoError(f, err)
	held, _ := to.Held()
	require.NoError(f, to.Close())
	x.complete(f, false)
	f.Add(held, frames)
	f.Fuzz(func(t *testing.T, held, frames []byte) {
		if sender, err := source.SendShard(16, held, 1, nil); err == nil {
			_ = sender.SendSegments(io.Discard, func(int64) error { return nil })
		}
		new(segment).decode(frames)
		var in bytes.Buffer
		w := frameWriter{w: &in}
		for d := binfmt.NewDecoder(frames); d.Len() > 0; {
			kind := byte(d.UvarintUpTo(math.MaxUint8))
			if kind == frameHead || kind == frameSegment {
				require.NoError(t, w.begin(streamVersionTransactions))
			}
			require.NoError(t, w.frame(kind, append(newFrame(nil), d.Bytes()...)))
		}
		s := receiver(t)
		to, err := s.ReceiveShard(16, 1)
		require.NoError(t, err)
		var staged Staged
		for err == nil && !staged.Snapshot {
			staged, err = to.Stage(&in, nil)
		}
		require.NoError(t, to.Close())
		if err == nil && s.InstallShard(16, staged.Applied) != nil {
			t.Cleanup(func() { _ = s.Close() }) // inconsistent input may fail the store
		}
	})
}
