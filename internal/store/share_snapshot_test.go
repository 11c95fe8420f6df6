package store

import (
	"bytes"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
)

// resetShare replaces a share partition with one that starts at an offset and has copies of the given sizes.
func resetShare(t testing.TB, s *Store, id base.PartitionID, group string, start base.Offset, sizes ...int) Share {
	p, err := s.Partition(id)
	require.NoError(t, err)
	x := p.Share(group)
	q, err := queue.Load(x, nil, queue.Config{}, queue.Time{})
	require.NoError(t, err)
	require.NoError(t, q.Reset(1, start))
	w, _, err := q.End()
	require.NoError(t, err)
	for i, size := range sizes {
		value := make([]byte, size)
		for n := range value {
			value[n] = byte(i + n)
		}
		w.Ops = append(w.Ops, queue.Op{Key: []byte{2, byte(i)}, Value: value})
	}
	require.NoError(t, x.Write(w, nil))
	return x
}

func shareContents(t testing.TB, s *Store, id base.PartitionID, group string) map[string]string {
	p, err := s.Partition(id)
	require.NoError(t, err)
	all := make(map[string]string)
	require.NoError(t, p.Share(group).Scan(nil, queue.KeysEnd(), func(key, value []byte) bool {
		all[string(key)] = string(value)
		return true
	}))
	return all
}

// Pages of any size carry the state as of the snapshot, and never much more than their size.
func TestShareSnapshotPages(t *testing.T) {
	t.Parallel()
	from, to := openMem(t, db.NewMemFS()), openMem(t, db.NewMemFS())
	resetShare(t, from, 1, "a", 7, 1, 300, 2, 50)
	resetShare(t, from, 1, "b", 0)
	resetShare(t, from, 2, "a", 0, 10)
	resetShare(t, from, 3, "not asked for", 0)
	first, last := shareContents(t, from, 1, "a"), shareContents(t, from, 2, "a")
	id, shares, err := from.PinShares([]base.PartitionID{1, 9, 2})
	require.NoError(t, err)
	require.Equal(t, []storetype.PinnedShare{{Group: []byte("a"), Floor: 7}, {Group: []byte("b")}, {Partition: 2, Group: []byte("a")}}, shares)
	resetShare(t, from, 1, "a", 8, 5)

	for _, size := range []int{1, 17, 18, 19, 100, 1 << 20} {
		resetShare(t, to, 5, "earlier backup", 0)
		require.NoError(t, to.ClearShares())
		c := to.NewShareCopier([]ShareTarget{{5, "a"}, {}, {6, "a"}})
		for done := false; !done; {
			page, err := from.ReadShares(id, c.Next(), size)
			require.NoError(t, err)
			require.Less(t, len(page), size+16)
			damaged := bytes.Clone(page)
			damaged[len(damaged)/2] ^= 1
			_, err = c.Add(damaged)
			require.ErrorIs(t, err, storetype.ErrCorrupt)
			done, err = c.Add(page)
			require.NoError(t, err)
		}
		require.Equal(t, first, shareContents(t, to, 5, "a"), size)
		require.Equal(t, last, shareContents(t, to, 6, "a"), size)
		groups, err := to.ShareGroups(5)
		require.NoError(t, err)
		require.Len(t, groups, 1)
	}
	for _, bad := range []storetype.SharePosition{{Share: -1}, {Share: 3}, {Skip: -1}, {Skip: 1000}, {Key: []byte{0xff, 1}}} {
		_, err := from.ReadShares(id, bad, 100)
		require.ErrorIs(t, err, errSharePosition)
	}
}

func TestShareSnapshotEnds(t *testing.T) {
	t.Parallel()
	clock := new(fakeclock.Shifted)
	s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS(), Clock: clock})
	require.NoError(t, err)
	defer func() { require.NoError(t, s.Close()) }() // Pebble reports a leaked snapshot
	resetShare(t, s, 1, "g", 0)
	pin := func() string {
		clock.Shift(time.Second)
		id, _, err := s.PinShares([]base.PartitionID{1})
		require.NoError(t, err)
		return id
	}
	read := func(id string) error {
		_, err := s.ReadShares(id, storetype.SharePosition{}, 100)
		return err
	}
	used, idle, released := pin(), pin(), pin()
	require.NoError(t, s.UnpinShares(released))
	require.ErrorIs(t, read(released), ErrNoShareSnapshot)
	for range 2 {
		clock.Shift(shareSnapshotIdleMax * 2 / 3)
		require.NoError(t, read(used))
	}
	require.NoError(t, s.ReclaimDue(t.Context()))
	require.Len(t, s.shareSnapshots.open, 1)
	require.ErrorIs(t, read(idle), ErrNoShareSnapshot)

	newest := ""
	for range shareSnapshotsMax {
		newest = pin()
	}
	require.ErrorIs(t, read(used), ErrNoShareSnapshot)
	require.NoError(t, read(newest))
}

// Two pages are rejected, or store every share partition with its head.
func FuzzShareCopier(f *testing.F) {
	s, err := Open(db.Options{Dir: "log", FS: db.NewMemFS()})
	require.NoError(f, err)
	f.Cleanup(func() { require.NoError(f, s.Close()) })
	require.NoError(f, s.EnableShares())
	f.Add([]byte("\x00\x01\x00\x00\x01h\x00\x01\x02\x01\x01v"), []byte("\x00\x01\x02\x00\x01w\x01\x01\x00\x00\x01h"))
	f.Add([]byte("\x00\x01\x00\x00\x01h"), []byte("\x01\x01\x02\x00\x01v"))
	f.Add([]byte("\x00\x01\x00\x00\x01h"), []byte("\x00\x01\x02\x00\x01v"))
	var id base.PartitionID
	f.Fuzz(func(t *testing.T, first, second []byte) {
		id++
		c := s.NewShareCopier([]ShareTarget{{id, "a"}, {id, "b"}})
		_, err := c.Add(finishSharePage(bytes.Clone(first), false))
		if err == nil {
			_, err = c.Add(finishSharePage(bytes.Clone(second), true))
		}
		if err != nil {
			require.ErrorIs(t, err, errSharePage)
			return
		}
		for _, group := range []string{"a", "b"} {
			_, ok, err := s.GetKey(append(keys.Share(id, group), queue.HeadKey()...))
			require.NoError(t, err)
			require.True(t, ok, group)
		}
	})
}
