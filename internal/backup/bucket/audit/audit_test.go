package audit

import (
	"bytes"
	"context"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"io/fs"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/sim/faultbucket"
)

// set is a bucket with objects of zeros, which counts the bytes that are read.
type set struct {
	*faultbucket.Bucket
	t       *testing.T
	read    atomic.Int64
	objects []Object
	auditor *Auditor
}

func (s *set) Read(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	s.read.Add(length)
	return s.Bucket.Read(ctx, name, offset, length)
}

func newSet(t *testing.T, n, size int, encrypted bool) *set {
	s, data := &set{Bucket: faultbucket.New(), t: t}, make([]byte, size)
	b := bucket.Bucket(s)
	if encrypted {
		var err error
		b, err = bucket.Encrypted(s, make([]byte, 32))
		require.NoError(t, err)
	}
	require.NoError(t, bucket.Put(t.Context(), b, "control", []byte{0}))
	for i := range n {
		o := Object{fmt.Sprint("o/", i), int64(size), uint64(crc32.ChecksumIEEE(data)), func() hash.Hash { return crc32.NewIEEE() }}
		require.NoError(t, bucket.Put(t.Context(), b, o.Name, data))
		s.objects = append(s.objects, o)
	}
	s.auditor = New(bucket.WithTimeouts(b, time.Minute), "control", "seed")
	return s
}

// passes returns the result of the last of n passes.
func (s *set) passes(n int, download bool) (names []string) {
	for range n {
		found, err := s.auditor.Pass(s.t.Context(), []string{"o/"}, func(yield func(Object)) error {
			for _, o := range s.objects {
				yield(o)
			}
			return nil
		}, download)
		require.NoError(s.t, err)
		names = nil
		for _, u := range found {
			names = append(names, u.Name)
		}
	}
	return names
}

func TestCostOfADay(t *testing.T) {
	s := newSet(t, 1000, 100, true)
	before := s.Requests()
	require.Empty(t, s.passes(24, false))
	require.EqualValues(t, 24*128*74, s.read.Load())
	require.Empty(t, s.passes(24, true))
	require.LessOrEqual(t, s.Requests()-before, int64(24*(1+128)+24*(1+128+16)))

	s = newSet(t, 12, 10<<20, false) // each object exceeds the bytes of a pass
	require.Empty(t, s.passes(24, true))
	require.InDelta(t, 91<<20, s.read.Load(), 5<<20)
}

func TestEveryObjectIsEventuallyChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSet(t, 4*ProbesMax, 100, false)
		replace := func(name string, data []byte) {
			require.NoError(t, s.Delete(t.Context(), name))
			require.NoError(t, bucket.Put(t.Context(), s, name, data))
		}
		require.NoError(t, s.Delete(t.Context(), "o/1"))
		require.Equal(t, []string{"o/1"}, s.passes(1, false))
		replace("o/2", make([]byte, 99))
		s.SetFault(func(_ context.Context, r faultbucket.Request) error {
			return map[string]error{"o/3": fs.ErrPermission}[r.Name]
		})
		require.Equal(t, []string{"o/1", "o/2", "o/3"}, s.passes(4, false))
		replace("o/4", bytes.Repeat([]byte{1}, 100))
		require.Equal(t, []string{"o/1", "o/2", "o/3", "o/4"}, s.passes(len(s.objects)/DownloadsMax, true))

		replace("o/2", make([]byte, 100))
		s.objects = s.objects[2:]
		require.Equal(t, []string{"o/3", "o/4"}, s.passes(1, false))
	})
}

func TestPassesWithoutDownloadsListInRotation(t *testing.T) {
	s := newSet(t, ListedMax+1000, 1, false)
	pass := func(download bool) []*Unreadable {
		found, err := s.auditor.Pass(t.Context(), []string{"o/"}, func(yield func(Object)) error {
			for _, o := range s.objects {
				yield(o)
			}
			return nil
		}, download)
		require.NoError(t, err)
		return found
	}
	for _, name := range []string{"o/0", "o/9999"} {
		require.NoError(t, s.Delete(t.Context(), name))
	}
	require.Len(t, pass(false), 1)
	require.Len(t, pass(false), 2)
	require.Empty(t, s.auditor.Listed)
	require.NoError(t, s.Delete(t.Context(), "o/9998"))
	require.Len(t, pass(true), 3)
	require.Len(t, pass(false), 3)
}

// corruptSet returns a set whose object has the right size, but other contents.
func corruptSet(t *testing.T) *set {
	s := newSet(t, 1, 100, false)
	require.NoError(t, s.Delete(t.Context(), "o/0"))
	require.NoError(t, bucket.Put(t.Context(), s, "o/0", bytes.Repeat([]byte{1}, 100)))
	return s
}

func TestCorruptionOutlastsAFailedDownload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := corruptSet(t)
		require.Len(t, s.passes(1, true), 1)
		s.SetFault(func(_ context.Context, r faultbucket.Request) error {
			return map[string]error{"o/0": io.ErrUnexpectedEOF}[r.Name]
		})
		require.Len(t, s.passes(1, false), 1)
		s.SetFault(nil)
		require.ErrorIs(t, s.auditor.Probe(t.Context(), s.objects[0]), bucket.ErrCorrupt)
	})
}

func TestCorruptionOutlastsAConcurrentProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, resume, probed := corruptSet(t), make(chan struct{}), make(chan error)
		s.SetFault(func(context.Context, faultbucket.Request) error {
			<-resume
			return nil
		})
		go func() { probed <- s.auditor.Probe(t.Context(), s.objects[0]) }()
		synctest.Wait()
		s.SetFault(nil)
		require.Len(t, s.passes(1, true), 1)
		close(resume)
		require.ErrorIs(t, <-probed, bucket.ErrCorrupt)
		require.Len(t, s.passes(1, false), 1)
	})
}
