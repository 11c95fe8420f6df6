package backup_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/coordinator/eventloop"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/faultdisk"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/batchtest"
	"github.com/leatlog/leat/leattest"
	"github.com/leatlog/leat/raftmeta"
)

// cluster is an in-memory Source.
type cluster struct {
	topics []*topic
	// before is called before each Fetch, and asking before a partition's end offset is listed.
	// Both may be nil.
	before func(topic string) error
	asking func(topic string, partition int)
	queues *backup.Queues // may be nil
	held   bool           // set by Hold
	unheld error          // if set, Hold fails with this error
}

type topic struct {
	backup.Topic
	logs []log
}

type log struct {
	start, end base.Offset
	batches    [][]byte
}

var _ backup.Source = (*cluster)(nil)

func (c *cluster) add(name string, partitions int) *topic {
	t := &topic{logs: make([]log, partitions)}
	t.Name, t.ID, t.TombstonesKept = name, engine.TopicID{byte(len(c.topics) + 1)}, time.Hour
	c.topics = append(c.topics, t)
	return t
}

// append stores a batch with leader epoch 7.
func (l *log) append(t testing.TB, o recordbatch.FinishOptions, values ...string) {
	t.Helper()
	l.put(batchtest.OfValues(t, o, time.Now().UnixMilli(), values...))
}

func (l *log) put(b []byte) {
	recordbatch.SetBaseOffset(b, l.end)
	recordbatch.SetLeaderEpoch(b, 7)
	l.end += base.Offset(must(recordbatch.ParseHeader(b)).LastOffsetDelta) + 1
	l.batches = append(l.batches, b)
}

func must(h recordbatch.Header, err error) recordbatch.Header {
	if err != nil {
		panic(err)
	}
	return h
}

var nobody = recordbatch.FinishOptions{ProducerID: recordbatch.NoProducerID}

func (c *cluster) Contents(ctx context.Context) (*backup.Contents, error) {
	all, err := backup.List(func() (all []*backup.Topic, err error) {
		for _, t := range c.topics {
			described := t.Topic
			described.Partitions = make([]backup.Bounds, len(t.logs))
			all = append(all, &described)
		}
		return all, nil
	}, func(topics []*backup.Topic) error {
		for _, t := range topics {
			for i := range t.Partitions {
				if c.asking != nil {
					c.asking(t.Name, i)
				}
				l := &c.of(t).logs[i]
				t.Partitions[i] = backup.Bounds{LogStart: l.start, End: l.end}
			}
		}
		return nil
	}, func(topics []*backup.Topic) error {
		if c.queues == nil {
			return nil
		}
		return c.queues.Pin(ctx, topics, func(*backup.Topic, int32) int32 { return 1 })
	}, func([]*backup.Topic) backup.Marks { return backup.Marks{} })
	if err == nil {
		all.Cluster, all.Queues = "source", c.queues
	}
	return all, err
}

func (c *cluster) of(t *backup.Topic) *topic {
	return c.topics[slices.IndexFunc(c.topics, func(x *topic) bool { return x.ID == t.ID })]
}

func (c *cluster) Hold(_ context.Context, on bool) error {
	c.held = on && c.unheld == nil
	return c.unheld
}

func (c *cluster) Fetch(_ context.Context, t *backup.Topic, partition int32, from base.Offset, _ int, in *backup.Memory) (backup.Fetched, error) {
	if c.before != nil {
		if err := c.before(t.Name); err != nil {
			return backup.Fetched{}, err
		}
	}
	batches := c.of(t).logs[partition].batches
	for _, b := range batches {
		if h := must(recordbatch.ParseHeader(b)); h.NextOffset() > from {
			return backup.Fetched{Batches: [][]byte{append(in.Alloc(len(b))[:0], b...)}}, nil // one at a time
		}
	}
	return backup.Fetched{}, nil
}

// disk is the file system that holds the backup, in directory "copy".
type disk struct {
	db.FS
	clock *leattest.Clock
	looks int
}

func newDisk() *disk {
	return &disk{FS: faultdisk.Over(vfs.NewMem()), clock: leattest.NewClock(time.Now())}
}

func (d *disk) run(t testing.TB, c *cluster) (backup.Result, error) {
	t.Helper()
	return backup.Run(t.Context(), c, backup.Options{Dir: "copy", FS: d.FS, Clock: d.clock})
}

func (d *disk) mustRun(t testing.TB, c *cluster) backup.Result {
	t.Helper()
	r, err := d.run(t, c)
	require.NoError(t, err)
	_, err = d.Stat("copy.unfinished")
	require.ErrorIs(t, err, fs.ErrNotExist)
	return r
}

// records opens the current backup without consuming it, and returns its records by topic.
func (d *disk) records(t testing.TB) map[string][]string {
	t.Helper()
	d.looks++
	dir := fmt.Sprint("look", d.looks)
	require.NoError(t, db.LinkDir(d.FS, "copy", dir))
	l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: dir}, seam.Machine{FS: d.FS}))
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	topics, err := l.Topics(t.Context())
	require.NoError(t, err)
	all := make(map[string][]string)
	for _, info := range topics {
		c, err := l.NewConsumer(leat.Assign(info.Name))
		require.NoError(t, err)
		all[info.Name] = []string{}
		for r, err := range c.RecordsToEnd(t.Context()) {
			require.NoError(t, err)
			all[info.Name] = append(all[info.Name], fmt.Sprintf("%d@%d=%.10s", r.Partition, r.Offset, r.Value))
		}
		slices.Sort(all[info.Name])
	}
	return all
}

// TestRunIncremental changes the source between backups. Data that still matches is not copied
// again.
func TestRunIncremental(t *testing.T) {
	t.Parallel()
	d, c := newDisk(), new(cluster)
	long := strings.Repeat("large", 4<<10) // goes to the value log
	kept, other, rows := c.add("kept", 1), c.add("other", 2), c.add("rows", 1)
	rows.Compacts = true
	for range 3 {
		kept.logs[0].append(t, nobody, "a", long)
		other.logs[1].append(t, nobody, "b")
		rows.logs[0].append(t, nobody, "r")
	}
	all := d.mustRun(t, c)
	require.Greater(t, all.Bytes, int64(3*len(long)))
	want := map[string][]string{
		"kept":  {"0@0=a", "0@1=largelarge", "0@2=a", "0@3=largelarge", "0@4=a", "0@5=largelarge"},
		"other": {"1@0=b", "1@1=b", "1@2=b"},
		"rows":  {"0@0=r", "0@1=r", "0@2=r"},
	}
	require.Equal(t, want, d.records(t))

	r := d.mustRun(t, c)
	require.Zero(t, r.Bytes)
	require.Equal(t, 4, r.Partitions)

	// New records arrive, and retention removes old ones.
	kept.logs[0].append(t, nobody, "new")
	kept.logs[0].start = 3
	r = d.mustRun(t, c)
	require.Zero(t, r.Anew)
	require.Less(t, r.Bytes, int64(100))
	want["kept"] = []string{"0@3=largelarge", "0@4=a", "0@5=largelarge", "0@6=new"}
	require.Equal(t, want, d.records(t))

	// One topic is recreated, and compaction changes the last batch of another.
	c.topics[1].ID, c.topics[1].logs = engine.TopicID{9}, make([]log, 1)
	c.topics[1].logs[0].append(t, nobody, "another")
	last := &rows.logs[0].batches[2]
	*last = batchtest.OfValues(t, nobody, 5, "R")
	recordbatch.SetBaseOffset(*last, 2)
	r = d.mustRun(t, c)
	require.Equal(t, 1, r.Anew)
	want["other"], want["rows"] = []string{"0@0=another"}, []string{"0@0=r", "0@1=r", "0@2=R"}
	require.Equal(t, want, d.records(t))

	// Without an offset gap no tombstone was missed, however old the previous backup is.
	rows.logs[0].append(t, nobody, "n")
	d.clock.Advance(48 * time.Hour)
	require.Zero(t, d.mustRun(t, c).Anew)
	// With a gap, a tombstone may have been written and expired.
	comesAndGoes := func() {
		l := &rows.logs[0]
		l.append(t, nobody, "goes")
		l.append(t, nobody, "stays")
		l.batches = slices.Delete(l.batches, len(l.batches)-2, len(l.batches)-1)
	}
	comesAndGoes()
	d.clock.Advance(59 * time.Minute)
	require.Zero(t, d.mustRun(t, c).Anew)
	comesAndGoes()
	rows.logs[0].batches = rows.logs[0].batches[1:]
	d.clock.Advance(time.Hour)
	r = d.mustRun(t, c)
	require.Equal(t, 1, r.Anew)
	require.Empty(t, r.Warnings)
	want["rows"] = []string{"0@1=r", "0@2=R", "0@3=n", "0@5=stays", "0@7=stays"}
	require.Equal(t, want, d.records(t))

	// All records are removed.
	kept.logs[0] = log{start: kept.logs[0].end, end: kept.logs[0].end}
	d.mustRun(t, c)
	want["kept"] = []string{}
	require.Equal(t, want, d.records(t))

	// The source's log now starts beyond the end of the backup.
	kept.logs[0] = log{start: 50, end: 50}
	d.mustRun(t, c)
	kept.logs[0].append(t, nobody, "behind")
	d.mustRun(t, c)
	want["kept"] = []string{"0@50=behind"}
	require.Equal(t, want, d.records(t))

	var dir *engine.DirectoryError
	_, err := backup.Run(t.Context(), otherCluster{c}, backup.Options{Dir: "copy", FS: d.FS})
	require.ErrorAs(t, err, &dir)
	require.Equal(t, want, d.records(t))

	// The backup is restored while the next one is in progress.
	var once sync.Once
	c.before = func(string) error {
		once.Do(func() {
			l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "copy"}, seam.Machine{FS: d.FS}))
			require.NoError(t, err)
			require.NoError(t, l.Close())
		})
		return nil
	}
	_, err = d.run(t, c)
	require.ErrorAs(t, err, &dir)
	require.Equal(t, want, d.records(t))
	for _, name := range []string{"copy.unfinished", "copy.previous"} {
		_, err := d.Stat(name)
		require.ErrorIs(t, err, fs.ErrNotExist)
	}
}

// otherCluster is a Source with a different cluster ID.
type otherCluster struct{ *cluster }

func (e otherCluster) Contents(ctx context.Context) (*backup.Contents, error) {
	all, err := e.cluster.Contents(ctx)
	all.Cluster = "another"
	return all, err
}

// TestRunResumesAfterInterruption checks that the next Run copies only the remainder, and that the
// previous backup stays complete throughout.
func TestRunResumesAfterInterruption(t *testing.T) {
	t.Parallel()
	d, c := newDisk(), new(cluster)
	a, b := c.add("a", 1), c.add("b", 1)
	a.logs[0].append(t, nobody, "first")
	d.mustRun(t, c)
	for i := range 20 {
		a.logs[0].append(t, nobody, strings.Repeat("x", 20<<10))
		b.logs[0].append(t, nobody, fmt.Sprint(i))
	}
	cut := errors.New("the connection is cut")
	var asked atomic.Int64
	c.before = func(topic string) error {
		if topic == "a" && asked.Add(1) > 12 {
			return cut
		}
		return nil
	}
	_, err := d.run(t, c)
	require.ErrorIs(t, err, cut)
	require.ErrorContains(t, err, `topic "a" partition 0`)
	require.Equal(t, map[string][]string{"a": {"0@0=first"}, "b": {}}, d.records(t))
	c.before = nil
	r := d.mustRun(t, c)
	require.Less(t, r.Bytes, int64(11*20<<10))
	got := d.records(t)
	require.Len(t, got["a"], 21)
	require.Len(t, got["b"], 20)
}

// TestRunOmitsTopicDeletedDuringBackup checks that a topic deleted during a Run is not in the
// backup.
func TestRunOmitsTopicDeletedDuringBackup(t *testing.T) {
	t.Parallel()
	d, c := newDisk(), new(cluster)
	for _, name := range []string{"stays", "goes"} {
		topic := c.add(name, 2)
		for i := range topic.logs {
			topic.logs[i].append(t, nobody, "1")
			topic.logs[i].append(t, nobody, "2")
		}
	}
	var asked atomic.Int64
	c.before = func(topic string) error {
		if topic == "goes" && asked.Add(1) > 1 {
			return backup.ErrGone
		}
		return nil
	}
	d.mustRun(t, c)
	require.Equal(t, map[string][]string{"stays": {"0@0=1", "0@1=2", "1@0=1", "1@1=2"}}, d.records(t))
}

// TestOpenTransactions checks that opening a backup aborts an open transaction that its coordinator
// does not know, and preserves committed and aborted ones.
func TestOpenTransactions(t *testing.T) {
	t.Parallel()
	d, c := newDisk(), new(cluster)
	l := &c.add("t", 1).logs[0]
	transactional := func(id int64) recordbatch.FinishOptions {
		return recordbatch.FinishOptions{ProducerID: id, Transactional: true}
	}
	end := func(id int64, commit bool) {
		l.put(recordbatch.BuildMarker(recordbatch.Marker{Commit: commit, CoordinatorEpoch: 12}, id, 0, time.Now().UnixMilli()))
	}
	l.append(t, transactional(5), "committed")
	end(5, true)
	l.append(t, transactional(6), "aborted")
	d.mustRun(t, c)
	end(6, false)
	l.append(t, transactional(7), "open")
	l.append(t, nobody, "plain")
	require.Zero(t, d.mustRun(t, c).Anew)
	require.Equal(t, map[string][]string{"t": {"0@0=committed", "0@5=plain"}}, d.records(t))
	end(7, true) // not in the current backup
	require.Zero(t, d.mustRun(t, c).Anew)
	want := []string{"0@0=committed", "0@4=open", "0@5=plain"}
	require.Equal(t, map[string][]string{"t": want}, d.records(t))

	// The coordinator's decisions are honored. Undecided transactions are aborted, because they may
	// be incomplete.
	states := c.add(engine.TransactionsTopic, 1)
	for id, is := range map[int64]int8{8: 2, 9: 1, 10: 3} {
		states.logs[0].put(state(t, id, is, 0))
	}
	for id := range int64(3) {
		l.append(t, transactional(8+id), fmt.Sprint(8+id))
	}
	l.append(t, nobody, "behind")
	d.mustRun(t, c)
	require.Equal(t, append(want, "0@7=8", "0@10=behind"), sortedByOffset(d.records(t)["t"]))
}

// sortedByOffset sorts records of partition 0.
func sortedByOffset(records []string) []string {
	slices.SortFunc(records, func(a, b string) int {
		return cmp.Or(cmp.Compare(strings.Index(a, "="), strings.Index(b, "=")), cmp.Compare(a, b))
	})
	return records
}

// TestRunDuringCompaction checks that when a record is superseded by one beyond the listed end
// offset, the backup contains the newer record.
func TestRunDuringCompaction(t *testing.T) {
	t.Parallel()
	d, c := newDisk(), new(cluster)
	rows := c.add("rows", 1)
	rows.Compacts = true
	l := &rows.logs[0]
	for _, key := range []string{"a1", "b1", "c1"} {
		l.append(t, nobody, key)
	}
	changes := []string{"b2", "c2", "b3"} // each supersedes the key's previous record
	c.before = func(string) error {
		if len(changes) == 0 {
			return nil
		}
		l.batches = slices.DeleteFunc(l.batches, func(b []byte) bool {
			return batchtest.Values(t, [][]byte{b}, 0)[0][0] == changes[0][0]
		})
		l.append(t, nobody, changes[0])
		changes = changes[1:]
		return nil
	}
	d.mustRun(t, c)
	require.Empty(t, changes)
	require.Equal(t, map[string][]string{"rows": {"0@0=a1", "0@4=c2", "0@5=b3"}}, d.records(t))

	// All records are removed before they are copied, without replacements.
	l.append(t, nobody, "d1")
	c.before = func(string) error {
		l.start, l.batches = l.end, nil
		l.append(t, nobody, "e1")
		c.before = nil
		return nil
	}
	d.mustRun(t, c)
	require.Equal(t, map[string][]string{"rows": {"0@7=e1"}}, d.records(t))
}

// A key is copied, and its tombstone expires before the copy reaches it.
func TestRunOutlastsTombstone(t *testing.T) {
	t.Parallel()
	d, c := newDisk(), new(cluster)
	rows := c.add("rows", 1)
	rows.Compacts = true
	l := &rows.logs[0]
	for _, value := range []string{"deleted", "tombstone", "stays"} {
		l.append(t, nobody, value)
	}
	fetches := 0
	c.before = func(string) error {
		fetches++
		if fetches == 2 {
			l.batches = l.batches[2:]
			d.clock.Advance(rows.TombstonesKept)
		}
		return nil
	}
	_, err := d.run(t, c)
	require.ErrorContains(t, err, "increase the topic's delete.retention.ms")

	rows.TombstonesKept = 0 // a single fetch cannot miss a tombstone
	d.mustRun(t, c)
	require.Equal(t, map[string][]string{"rows": {"0@2=stays"}}, d.records(t))
}

// withAccess is a cluster that has one resource, or has not read its kind.
type withAccess struct {
	*cluster
	configured []backup.Configured
	unread     []raftmeta.ResourceKind
}

func (s withAccess) Contents(ctx context.Context) (*backup.Contents, error) {
	all, err := s.cluster.Contents(ctx)
	if err == nil {
		all.Configured, all.Unread = s.configured, s.unread
	}
	return all, err
}

func TestRunDropsOnlyDeletedAccessData(t *testing.T) {
	t.Parallel()
	for name, kind := range map[string]raftmeta.ResourceKind{"users": raftmeta.ResourceUser, "ACLs": raftmeta.ResourceRules, "quotas": raftmeta.ResourceQuota} {
		o, c := backup.Options{Dir: "copy", FS: newDisk().FS}, new(cluster)
		has := withAccess{cluster: c, configured: []backup.Configured{{Kind: kind, Name: "a"}}}
		unread := withAccess{cluster: c, unread: []raftmeta.ResourceKind{kind}}
		r, err := backup.Run(t.Context(), has, o)
		require.NoError(t, err)
		require.Equal(t, []string{name}, r.Access)
		for range 2 {
			_, err = backup.Run(t.Context(), unread, o)
			require.ErrorContains(t, err, "the previous backup has "+name)
		}
		for _, src := range []backup.Source{c, unread} { // the resource is deleted
			_, err = backup.Run(t.Context(), src, o)
			require.NoError(t, err)
		}
	}
}

// TestRunDuringTransactionCommits checks that a transaction that commits while end offsets are
// listed is backed up completely.
func TestRunDuringTransactionCommits(t *testing.T) {
	t.Parallel()
	for name, x := range map[string]struct {
		commits int // number of commits before they stop
		holds   bool
		unheld  error
		failure string // expected part of the error
	}{
		"once":        {commits: 1},
		"until held":  {commits: 1 << 20, holds: true},
		"always":      {commits: 1 << 20, failure: "stop the transactional producers"},
		"unreachable": {commits: 1 << 20, holds: true, unheld: errors.New("no route"), failure: "no route"},
		"denied":      {commits: 1 << 20, holds: true, unheld: backup.ErrHoldDenied},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d, c := newDisk(), new(cluster)
			accounts, states := &c.add("accounts", 2).Topic, c.add(engine.TransactionsTopic, 1)
			states.Compacts = true
			c.unheld = x.unheld
			n := 0
			c.asking = func(topic string, partition int) {
				if topic != "accounts" || partition == 0 || n == x.commits || x.holds && c.held {
					return
				}
				n++
				logs, states := c.of(accounts).logs, &states.logs[0]
				ofTransaction := recordbatch.FinishOptions{ProducerID: 5, Transactional: true, BaseSequence: int32(n - 1)}
				states.put(state(t, 5, 1))
				for i := range logs {
					logs[i].append(t, ofTransaction, fmt.Sprint(n))
				}
				states.put(state(t, 5, 2))
				for i := range logs {
					logs[i].put(recordbatch.BuildMarker(recordbatch.Marker{Commit: true}, 5, 0, time.Now().UnixMilli()))
				}
				states.put(state(t, 5, 4))
			}
			if x.unheld == backup.ErrHoldDenied {
				_, err := d.run(t, c)
				require.ErrorIs(t, err, backup.ErrHoldDenied)
				return
			}
			r, err := d.run(t, c)
			require.False(t, c.held)
			require.Positive(t, n)
			if x.failure != "" {
				require.ErrorContains(t, err, x.failure)
				_, err = d.Stat("copy")
				require.ErrorIs(t, err, fs.ErrNotExist)
				return
			}
			require.NoError(t, err)
			require.Empty(t, r.Warnings)
			var both [2][]string
			for _, rec := range d.records(t)["accounts"] {
				both[rec[0]-'0'] = append(both[rec[0]-'0'], rec[1:])
			}
			require.Len(t, both[0], n)
			require.Equal(t, both[0], both[1])
		})
	}
}

// state returns a __transaction_state record, in the format that package txn documents, for a
// producer in the given state with a transaction in the given partitions of topic t.
func state(t testing.TB, producer int64, is int8, partitions ...int32) []byte {
	var k, v eventloop.Encoder
	k.Int16(0)
	k.Text(fmt.Sprint("id", producer))
	v.Int16(1)
	v.Int64(producer)
	v.Int16(0)
	v.Int32(1000)
	v.Int8(is)
	v.Uvarint(2)
	v.Compact("t")
	v.Uvarint(1 + len(partitions))
	for _, p := range partitions {
		v.Int32(p)
	}
	v.Uvarint(0)
	v.Int64(0)
	v.Int64(0)
	v.Uvarint(0)
	return batchtest.New(t, nobody, func(b *recordbatch.Builder) error { return b.Append(time.Now().UnixMilli(), k, v, nil) })
}

// TestRunWithFewerPartitions: a source that lags must not shrink a topic of the last backup.
func TestRunWithFewerPartitions(t *testing.T) {
	t.Parallel()
	d, c := newDisk(), new(cluster)
	topic := c.add("t", 2)
	topic.logs[1].append(t, nobody, "a")
	d.mustRun(t, c)
	topic.logs = topic.logs[:1]
	_, err := d.run(t, c)
	require.ErrorContains(t, err, "lists 1 partitions, but the backup has 2")
	require.Equal(t, map[string][]string{"t": {"1@0=a"}}, d.records(t))
}
