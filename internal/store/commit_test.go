package store

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

// overlap is a store whose commit of the batch at offset 1 hangs in the value log's fsync.
type overlap struct {
	t       *testing.T
	s       *Store
	p       *Partition
	disk    *faultdisk.Mem
	release chan error // the result of the fsync
	calls   sync.WaitGroup

	mu                 sync.Mutex
	applied, published []base.Offset
	errs               []error
	crashes            []overlapCrash // one before each write after the hang began
}

type overlapCrash struct {
	disk      *faultdisk.Mem
	op        string
	published int
}

// overlapValue returns the value at an offset. Only a large one goes to the value log.
func overlapValue(at int, large bool) string {
	if large {
		return fmt.Sprint(at, strings.Repeat("x", 1<<10))
	}
	return fmt.Sprint(at)
}

// withOverlap runs test in a bubble.
func withOverlap(t *testing.T, test func(t *testing.T, o *overlap)) {
	synctest.Test(t, func(t *testing.T) {
		o := &overlap{t: t, disk: faultdisk.NewMem(), release: make(chan error, 1)}
		var f faults
		o.s, o.p = openPartition(t, db.Options{FS: f.wrap(o.disk), ApartBytes: 1 << 10, TailCacheBytes: 1})
		defer func() {
			close(o.release)
			o.calls.Wait()
			require.ErrorIs(t, o.s.Close(), o.s.Failure())
		}()
		appendTo(t, o.p, sealed(t, 7, 0, 0, 1, overlapValue(0, true)))
		var hang sync.Once
		rng := rand.New(rand.NewPCG(1, 1))
		f.set(func(op errorfs.Op) (err error) {
			if isValues(op) && isSync(op) {
				hang.Do(func() { err = <-o.release })
			}
			if isAnyWrite(op) {
				o.mu.Lock()
				defer o.mu.Unlock()
				for _, percent := range []int{0, 50} {
					clone := o.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng})
					o.crashes = append(o.crashes, overlapCrash{clone, fmt.Sprint(op.Kind, " ", op.Path), len(o.published)})
				}
			}
			return err
		})
		o.append(1, true)
		test(t, o)
	})
}

// start runs a call on its own goroutine until it blocks.
func (o *overlap) start(call func() error) {
	o.calls.Go(func() {
		err := call()
		o.mu.Lock()
		defer o.mu.Unlock()
		o.errs = append(o.errs, err)
	})
	synctest.Wait()
}

// append starts an append of the batch with sequence number at.
func (o *overlap) append(at int, large bool) {
	a := sealed(o.t, 7, 0, int32(at), 1, overlapValue(at, large))
	a.Partition = o.p
	note := func(list *[]base.Offset) func() {
		return func() {
			o.mu.Lock()
			defer o.mu.Unlock()
			*list = append(*list, a.BaseOffset)
		}
	}
	o.start(func() error {
		err := o.s.Append([]*storetype.Append{a}, storetype.AppendHooks{Applied: note(&o.applied), Published: note(&o.published)})
		return errors.Join(err, a.Err)
	})
}

// finish ends the fsync with a result, and waits for all calls.
func (o *overlap) finish(result error) {
	o.release <- result
	o.calls.Wait()
}

// overlapSuccessors are the kinds of commit that are built during the previous commit's fsync.
func overlapSuccessors(t *testing.T, test func(t *testing.T, o *overlap, at int, large bool)) {
	for _, c := range []struct {
		name  string
		at    int
		large bool
	}{{"large", 2, true}, {"small", 2, false}, {"duplicate", 1, true}} {
		t.Run(c.name, func(t *testing.T) {
			withOverlap(t, func(t *testing.T, o *overlap) { test(t, o, c.at, c.large) })
		})
	}
}

// TestCommitOverlapsValueSync checks that a commit writes its batches during the previous commit's
// fsync of the value log, but does not overtake it. It then simulates a power loss before each write.
func TestCommitOverlapsValueSync(t *testing.T) {
	overlapSuccessors(t, func(t *testing.T, o *overlap, at int, large bool) {
		written := o.s.Values().WrittenBytes()
		o.append(at, large)
		require.Equal(t, at == 2 && large, o.s.Values().WrittenBytes() > written)
		require.Equal(t, 1, countKeys(t, o.s, keys.KindData), "Pebble has neither commit")
		require.Empty(t, o.applied)
		require.Empty(t, o.errs)

		o.finish(nil)
		require.Equal(t, []error{nil, nil}, o.errs)
		require.Equal(t, []base.Offset{1, base.Offset(at)}, o.applied)
		require.Equal(t, o.applied, o.published)
		want := []string{overlapValue(0, true), overlapValue(1, true), overlapValue(2, large)}[:at+1]
		require.Equal(t, want, values(t, o.p, 0))

		o.mu.Lock()
		crashes := append(slices.Clone(o.crashes), overlapCrash{o.disk.CrashClone(vfs.CrashCloneCfg{}), "end", 2})
		o.mu.Unlock()
		for _, c := range crashes {
			s, p := openPartition(t, db.Options{FS: c.disk})
			got := values(t, p, 0)
			require.NoError(t, errors.Join(p.valid(), s.Close()), c.op)
			require.GreaterOrEqual(t, len(got), min(1+c.published, len(want)), c.op)
			require.Equal(t, want[:len(got)], got, c.op)
		}
	})
}

// TestFailedValueSyncFailsNextCommit checks that a commit is not applied after a gap.
func TestFailedValueSyncFailsNextCommit(t *testing.T) {
	overlapSuccessors(t, func(t *testing.T, o *overlap, at int, large bool) {
		o.append(at, large)
		o.finish(syscall.EIO)
		require.Len(t, o.errs, 2)
		for _, err := range o.errs {
			require.ErrorIs(t, err, storetype.ErrFailed)
			require.ErrorIs(t, err, syscall.EIO)
		}
		require.Empty(t, o.applied)
		require.Empty(t, o.published)
		require.Equal(t, 1, countKeys(t, o.s, keys.KindData))
	})
}

// TestBuildSeesOverlappedCommit checks that a task that reads the database waits for a commit that
// has handed over leadership.
func TestBuildSeesOverlappedCommit(t *testing.T) {
	withOverlap(t, func(t *testing.T, o *overlap) {
		batches := 0
		o.start(func() error {
			return o.s.commit(&task{wake: make(chan signal, 1), build: func(*kv.Batch) error {
				batches = countKeys(t, o.s, keys.KindData)
				return nil
			}})
		})
		o.finish(nil)
		require.Equal(t, []error{nil, nil}, o.errs)
		require.Equal(t, 2, batches)
	})
}

func TestBlindTasks(t *testing.T) {
	plain, table := new(Partition), new(Partition)
	table.rows.Store(new(partitionRows))
	blind := func(a *storetype.Append) bool {
		return (&task{appends: []*storetype.Append{{Partition: plain}, a}}).blind()
	}
	require.True(t, blind(&storetype.Append{Partition: plain}))
	require.False(t, blind(&storetype.Append{Partition: table}))
	require.False(t, blind(&storetype.Append{Partition: plain, Reads: make([]storetype.RowRead, 1)}))
	require.False(t, blind(&storetype.Append{Partition: plain, Ranges: make([]storetype.RangeRead, 1)}))
	require.False(t, blind(&storetype.Append{Partition: plain, Holds: make([]storetype.ShareHold, 1)}))
}
