package backup_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/backup"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/sharetype"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/queue/share"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/sim/seam"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/test/batchtest"
)

// queueSource is a cluster with the queue "q" in the only partition of its first topic, "t".
type queueSource struct {
	*cluster
	t     *testing.T
	log   *log
	state store.Share
	// exported, if not nil, may change each response.
	exported func(req sharetype.ExportRequest, resp *sharetype.ExportResponse) error
	pins     int
}

func newQueueSource(t *testing.T, values ...string) *queueSource {
	s, err := store.Open(db.Options{Dir: "node", FS: db.NewMemFS()})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	p, err := s.Partition(1)
	require.NoError(t, err)
	c := &queueSource{cluster: new(cluster), t: t, state: p.Share("q")}
	c.log = &c.add("t", 1).logs[0]
	for _, v := range values {
		c.log.append(t, nobody, v)
	}
	c.queues = backup.NewQueues(func(_ context.Context, _ int32, req sharetype.ExportRequest) (sharetype.ExportResponse, error) {
		var ids []base.PartitionID
		if req.Pin != nil {
			ids = append(ids, 1)
			c.pins++
		}
		resp, err := share.Export(s, req, ids)
		if err == nil && c.exported != nil {
			err = c.exported(req, &resp)
		}
		return resp, err
	})
	c.step(func(q *queue.Queue) { require.NoError(t, q.Create(0, 0)) })
	return c
}

func (c *queueSource) RecordsFrom() base.Offset { return c.log.start }

func (*queueSource) Compaction() (_, _ base.Offset, compacts bool) { return 0, 0, false }

func (c *queueSource) Bounds() (start, end base.Offset) { return c.log.start, c.log.end }

// Read returns records with the value "copy".
func (c *queueSource) Read(from base.Offset, fn func(*queue.Record) bool) (base.Offset, error) {
	for from < c.log.end && fn(&queue.Record{Record: recordbatch.Record{Offset: from, Value: []byte("copy")}}) {
		from++
	}
	return from, nil
}

func (c *queueSource) step(fn func(q *queue.Queue)) {
	config := queue.Config{MaxLocks: 100, DeliveryLimit: 5, LockMillis: 1000}
	q, err := queue.Load(c.state, c, config, queue.Time{})
	require.NoError(c.t, err)
	q.Begin(config, queue.Time{})
	fn(q)
	w, _, err := q.End()
	require.NoError(c.t, err)
	require.NoError(c.t, c.state.Write(w, nil))
}

// jobs opens the backup, and returns the values of the queue's jobs.
func (d *disk) jobs(t *testing.T) (values []string) {
	l, err := leat.Open(t.Context(), seam.With(leat.Config{Dir: "copy", Groups: leat.GroupsConfig{OffsetsPartitions: 1}}, seam.Machine{FS: d.FS}))
	require.NoError(t, err)
	defer func() { require.NoError(t, l.Close()) }()
	w, err := l.NewWorker(t.Context(), "q", []string{"t"})
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	jobs, err := w.Take(ctx, 100) // one step acquires all
	require.NoError(t, err)
	for _, j := range jobs {
		values = append(values, string(j.Value))
	}
	return values
}

// After the snapshot, the queue copies a record and retention removes it. The backup must have one of the two.
func TestRunWhenRetentionOvertakesQueueSnapshot(t *testing.T) {
	t.Parallel()
	d, c := newDisk(), newQueueSource(t, "a", "b")
	c.asking = func(string, int) {
		c.step(func(q *queue.Queue) {
			q.Acquire(nil, queue.Request{MaxRecords: 1})
			require.NoError(t, q.Acknowledge(queue.Member{}, queue.Ack{Type: queue.Release}))
		})
		c.log.start, c.log.batches, c.asking = 1, c.log.batches[1:], nil
	}
	require.Equal(t, 1, d.mustRun(t, c.cluster).Queues)
	require.Equal(t, []string{"copy", "b"}, d.jobs(t))
}

func TestRunWithLostQueueSnapshot(t *testing.T) {
	t.Parallel()
	d, c := newDisk(), newQueueSource(t, "a", "b")
	lost, losses := errors.New("lost"), 1000
	c.exported = func(req sharetype.ExportRequest, _ *sharetype.ExportResponse) error {
		if req.Read == "" || losses == 0 {
			return nil
		}
		losses--
		c.step(func(q *queue.Queue) { require.NoError(t, q.Reset(0, 1)) })
		return lost
	}
	_, err := d.run(t, c.cluster)
	require.ErrorIs(t, err, lost)
	losses = 1
	c.step(func(q *queue.Queue) { require.NoError(t, q.Reset(0, 0)) })
	d.mustRun(t, c.cluster)
	require.Equal(t, []string{"b"}, d.jobs(t))
}

// The coordinator's records about a queue must agree with its snapshot.
func TestRunWhileQueuesAreCreated(t *testing.T) {
	t.Parallel()
	for creations, fails := range map[int]bool{1: false, 1000: true} {
		d, c := newDisk(), newQueueSource(t)
		offsets := &c.add(engine.OffsetsTopic, 1).logs[0]
		record := func(key string) {
			offsets.put(batchtest.New(t, nobody, func(b *recordbatch.Builder) error { return b.Append(1, []byte(key), nil, nil) }))
		}
		c.exported = func(req sharetype.ExportRequest, _ *sharetype.ExportResponse) error {
			if record("\x00\x01an offset"); req.Pin != nil && c.pins <= creations {
				record("\x27\x11a share group's topic")
			}
			return nil
		}
		if fails {
			_, err := d.run(t, c.cluster)
			require.ErrorContains(t, err, "queues were created, reset or deleted")
		} else {
			d.mustRun(t, c.cluster)
		}
		require.Equal(t, min(creations+1, 20), c.pins)
	}
}

// A transaction's marker has not reached the queue. Its job is done only if it was decided to commit.
func TestRestoreEndsHolds(t *testing.T) {
	t.Parallel()
	const ongoing, prepareCommit, prepareAbort = 1, 2, 3
	d, c := newDisk(), newQueueSource(t, "ongoing", "committed", "aborted", "elsewhere", "unknown")
	states := &c.add(engine.TransactionsTopic, 1).logs[0]
	states.put(state(t, 10, ongoing, 0))
	states.put(state(t, 11, prepareCommit, 0))
	states.put(state(t, 12, prepareAbort, 0))
	states.put(state(t, 13, prepareCommit))
	var holds []queue.Hold
	c.step(func(q *queue.Queue) {
		for _, job := range q.Acquire(nil, queue.Request{Member: queue.Member{Embedded: true}, MaxRecords: 10}) {
			owner := queue.Owner{ProducerID: 10 + int64(job.Offset)}
			id, err := q.Hold(queue.Member{Embedded: true}, owner, queue.Ack{First: job.Offset, Last: job.Offset, Type: queue.Accept})
			require.NoError(t, err)
			holds = append(holds, queue.Hold{ID: id, Owner: owner})
		}
	})
	c.exported = func(req sharetype.ExportRequest, resp *sharetype.ExportResponse) error {
		if req.Pin != nil {
			resp.Shares[0].Holds = holds
		}
		return nil
	}
	d.mustRun(t, c.cluster)
	require.ElementsMatch(t, []string{"ongoing", "aborted", "elsewhere", "unknown"}, d.jobs(t))
}
