package store

import (
	"errors"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/store/db"
)

// TestCommitQueue runs random histories of arrivals and commits.
func TestCommitQueue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		partitions := []*Partition{{}, {}, {}, {}}
		var (
			q       commitQueue
			waiting []*task // in order of arrival
			leader  *task   // chosen, but has not taken its tasks yet
			running [][]*task
			anyBulk bool
		)
		shares := func(a, b *task) bool {
			return slices.ContainsFunc(slices.Collect(a.partitions), func(p *Partition) bool { return slices.Contains(slices.Collect(b.partitions), p) })
		}
		take := func() {
			tasks := q.take(leader)
			require.Same(t, leader, tasks[0])
			for _, taken := range tasks {
				at := slices.Index(waiting, taken)
				for _, passed := range waiting[:at] {
					require.True(t, anyBulk && taken.size == smallTask && leader.lane == passingLane, "only small tasks pass, and only bulk tasks let them")
					require.False(t, shares(taken, passed), "a partition's order has changed")
				}
				waiting = slices.Delete(waiting, at, at+1)
			}
			leader, running = nil, append(running, tasks)
		}
		finish := func(i int) {
			q.finish(running[i])
			running = slices.Delete(running, i, i+1)
		}
		t.Repeat(map[string]func(*rapid.T){
			"arrive": func(t *rapid.T) {
				next := &task{size: rapid.SampledFrom([]taskSize{smallTask, smallTask, smallTask, mediumTask, bulkTask}).Draw(t, "size")}
				for _, p := range rapid.SliceOfN(rapid.SampledFrom(partitions), 1, 2).Draw(t, "partitions") {
					next.appends = append(next.appends, &storetype.Append{Partition: p})
				}
				if rapid.IntRange(0, 5).Draw(t, "condition") == 0 {
					next.appends[0].Lasts = []storetype.LastRead{{Partition: partitions[0]}}
				}
				anyBulk = anyBulk || next.size == bulkTask
				q.push(next)
				waiting = append(waiting, next)
			},
			"take": func(t *rapid.T) {
				if leader == nil {
					t.Skip()
				}
				take()
			},
			"finish": func(t *rapid.T) {
				if len(running) == 0 {
					t.Skip()
				}
				finish(rapid.IntRange(0, len(running)-1).Draw(t, "commit"))
			},
			"": func(t *rapid.T) {
				if leader == nil {
					leader = q.nextLeader()
				}
				require.False(t, leader == nil && len(running) == 0 && len(waiting) > 0, "the queue is stuck")
				require.Equal(t, len(running), q.running())
			},
		})
		for len(running) > 0 || leader != nil {
			if leader != nil {
				take()
			}
			finish(0)
			leader = q.nextLeader()
		}
		require.Empty(t, waiting)
		require.Zero(t, q.bulk)
	})
}

// appendOther starts an append to the second partition of the store.
func (o *overlap) appendOther(sequence int32, value string) *Partition {
	p, err := o.s.Partition(2)
	require.NoError(o.t, err)
	a := sealed(o.t, 8, 0, sequence, 1, value)
	a.Partition = p
	o.start(func() error { return errors.Join(o.s.Append([]*storetype.Append{a}, storetype.AppendHooks{}), a.Err) })
	return p
}

// One bulk commit hangs in its fsync, a second waits for it, and a third is queued.
func TestSmallCommitPassesBulkCommits(t *testing.T) {
	for _, result := range []error{nil, syscall.EIO} {
		withOverlap(t, func(t *testing.T, o *overlap) {
			o.append(2, true)
			o.append(3, true)
			other := o.appendOther(0, "small")
			require.Equal(t, []error{nil}, o.errs)
			require.Equal(t, []string{"small"}, values(t, other, 0))
			require.Empty(t, o.applied)

			s, bulk := openPartition(t, db.Options{FS: o.disk.CrashClone(vfs.CrashCloneCfg{})})
			defer func() { require.NoError(t, s.Close()) }()
			require.Equal(t, []string{"small"}, values(t, openPartitions(t, s, 2)[1], 0))
			require.Len(t, values(t, bulk, 0), 1)

			o.finish(result)
			require.Len(t, o.errs, 4)
			for _, err := range o.errs[1:] {
				require.ErrorIs(t, err, result)
			}
		})
	}
}

func TestSmallCommitsHideNoHungCommit(t *testing.T) {
	withOverlap(t, func(t *testing.T, o *overlap) {
		for i := range int32(3) {
			time.Sleep(time.Second)
			o.appendOther(i, "small")
		}
		require.Len(t, o.errs, 3)
		require.NotEmpty(t, o.s.StallAlerts())
	})
}

func TestSmallCommitKeepsItsPlaceInAPartition(t *testing.T) {
	withOverlap(t, func(t *testing.T, o *overlap) {
		o.append(2, true)
		want := []string{overlapValue(0, true), "small", overlapValue(2, true)}
		var other *Partition
		for i, value := range want {
			other = o.appendOther(int32(i), value)
		}
		require.Empty(t, o.errs)

		o.finish(nil)
		require.Equal(t, make([]error, 5), o.errs)
		require.Equal(t, want, values(t, other, 0))
	})
}

// A bulk commit hangs while it writes the value log. The next one must stay queued, so that later tasks can still join it.
func TestSmallCommitPassesWriteOfValues(t *testing.T) {
	for _, result := range []error{nil, syscall.EIO} {
		synctest.Test(t, func(t *testing.T) {
			var f faults
			o := &overlap{t: t}
			o.s, o.p = openPartition(t, db.Options{FS: f.wrap(faultdisk.NewMem()), ApartBytes: 1 << 10, TailCacheBytes: 1})
			defer func() { require.ErrorIs(t, o.s.Close(), result) }()
			release := hangOnce(&f, isValues)
			o.append(0, true)
			o.append(1, true)
			other := o.appendOther(0, "small")
			require.Equal(t, []error{nil}, o.errs)
			require.Equal(t, []string{"small"}, values(t, other, 0))
			require.Len(t, o.s.committer.queue.tasks, 1)

			release <- result
			o.calls.Wait()
			for _, err := range o.errs[1:] {
				require.ErrorIs(t, err, result)
			}
			if result == nil {
				require.Equal(t, []string{overlapValue(0, true), overlapValue(1, true)}, values(t, o.p, 0))
			}
		})
	}
}
