package standalone

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/local"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
)

const tableProperty = "leat.table"

type topic struct {
	e       *Engine
	record  atomic.Pointer[record]
	all     atomic.Pointer[[]engine.Partition]
	deleted atomic.Bool

	table atomic.Bool // whether the topic is a table and so needs rows
	rows  sync.Mutex  // held while updating a partition's table state in the store
}

// keepRows tells the store whether the partition belongs to a table. The store may see a change
// twice, but never out of order.
func (t *topic) keepRows(r *store.Partition, number int32) error {
	t.rows.Lock()
	defer t.rows.Unlock()
	table := t.table.Load()
	if table {
		r.SetPlacement(recordbatch.Placement{Partition: number, Partitions: int32(len(t.parts()))})
	}
	return r.KeepRows(table)
}

// becomeTable builds the rows, and calls commit to store the new config if every row is in the partition
// of its key. The caller must call keepAllRows afterwards, which drops the rows again after a failure.
func (t *topic) becomeTable(commit func() error) error {
	parts := t.parts()
	for _, p := range parts {
		if _, err := local.Open(p); err != nil { // takes t.rows
			return err
		}
	}
	t.rows.Lock()
	defer t.rows.Unlock()
	if t.table.Load() {
		return commit()
	}
	for i, p := range parts {
		r, at := local.Opened(p), recordbatch.Placement{Partition: int32(i), Partitions: int32(len(parts))}
		r.SetPlacement(at)
		if err := r.KeepRows(true); err != nil {
			return err
		}
		if len(parts) == 1 {
			break // it holds every key
		}
		key, err := r.MisplacedKey(at)
		if err != nil {
			return err
		}
		if key != nil {
			return engine.WithTopic(t.record.Load().Name, &engine.ConfigError{Property: tableProperty, Value: "true",
				Rule: fmt.Sprintf("must be false until the record with key %.64q is deleted, or copy the records to a new table; %s", key, at.Violation(key))})
		}
	}
	return commit()
}

// keepAllRows calls keepRows for every partition.
func (t *topic) keepAllRows() error {
	for i, p := range t.parts() {
		r, err := local.Open(p)
		if err == nil {
			err = t.keepRows(r, int32(i))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (t *topic) parts() []engine.Partition {
	if t == nil {
		return nil
	}
	return *t.all.Load()
}

func (t *topic) gone() error {
	return engine.WithTopic(t.record.Load().Name, engine.ErrTopicDeleted)
}

// partition implements engine.Partition. It is opened in the store on first use.
type partition struct {
	topic  *topic
	number int32
	id     base.PartitionID
	stored atomic.Pointer[store.Partition]
	// peek caches the store's summary of the unopened partition. It stays valid until the partition
	// is opened, because nothing can change it before then.
	peek atomic.Pointer[store.Peek]
}

var _ engine.Partition = (*partition)(nil)

func (p *partition) ID() base.PartitionID                { return p.id }
func (p *partition) Opened() engine.LocalReplica         { return local.OrNil(p.stored.Load()) }
func (p *partition) Local() (engine.LocalReplica, error) { return p.open() }

// open returns the partition in the store, which it opens at the first call.
func (p *partition) open() (*store.Partition, error) {
	if p.topic.deleted.Load() {
		return nil, p.topic.gone()
	}
	if r := p.stored.Load(); r != nil {
		return r, nil
	}
	r, err := p.topic.e.Store.Partition(p.id)
	if err != nil {
		return nil, err
	}
	// If the topic was deleted meanwhile, the store may have returned a new partition under the id
	// of the dropped one.
	if p.topic.deleted.Load() {
		p.topic.e.Store.Forget(r)
		return nil, p.topic.gone()
	}
	if err := p.topic.keepRows(r, p.number); err != nil {
		return nil, err
	}
	p.stored.Store(r)
	p.peek.Store(nil)
	return r, nil
}

// peekUnopened loads the summaries of the partitions that are neither open nor already summarized.
// It calls failed for each partition that cannot be read.
func (e *Engine) peekUnopened(partitions []engine.Partition, failed func(p *partition, err error)) error {
	var unseen []*partition
	var ids []base.PartitionID
	for _, one := range partitions {
		if p := one.(*partition); p.stored.Load() == nil && p.peek.Load() == nil {
			unseen, ids = append(unseen, p), append(ids, p.id)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	return e.Store.Peek(ids, func(i int, k store.Peek, err error) {
		switch {
		case err != nil:
			failed(unseen[i], err)
		case k == emptyPeek:
			unseen[i].peek.Store(&emptyPeek)
		default:
			kept := k
			unseen[i].peek.Store(&kept)
		}
	})
}

// peekOrOpened returns the store partition if it is open, and otherwise the cached summary, which
// may be nil.
func (p *partition) peekOrOpened() (*store.Peek, *store.Partition) {
	k := p.peek.Load() // load first: Local clears it after opening the partition
	if r := p.stored.Load(); r != nil {
		return nil, r
	}
	return k, nil
}

// emptyPeek is the summary shared by all partitions that never had a record.
var emptyPeek = store.Peek{MaxTimestamp: -1, OldestTimestamp: -1, StartEpoch: -1}

// Row implements engine.Partition.
func (p *partition) Row(ctx context.Context, key []byte) (storetype.Row, bool, error) {
	r, err := p.local(ctx)
	if err != nil {
		return storetype.Row{}, false, err
	}
	return r.RowContext(ctx, key)
}

// StaleRow implements engine.Partition. The only replica never lags.
func (p *partition) StaleRow(ctx context.Context, key []byte) (storetype.Row, bool, error) {
	return p.Row(ctx, key)
}

// get returns fn's result, or the zero value if the partition cannot be opened. Callers have
// already opened the partition or requested its bounds.
func get[T any](p *partition, fn func(*store.Partition) T) (v T) {
	if r, err := p.open(); err == nil {
		v = fn(r)
	}
	return v
}

func (p *partition) LogStart() base.Offset      { return get(p, (*store.Partition).LogStart) }
func (p *partition) HighWatermark() base.Offset { return get(p, (*store.Partition).HighWatermark) }

func (p *partition) Bounds(ctx context.Context) (low, end base.Offset, err error) {
	r, err := p.local(ctx)
	if err != nil {
		return 0, 0, err
	}
	return r.LogStart(), r.HighWatermark(), nil
}

// caughtUp is like local, but waits until the records that were acknowledged before their fsync are readable, or the
// store has failed.
func (p *partition) caughtUp(ctx context.Context) (*store.Partition, error) {
	r, err := p.local(ctx)
	if err == nil && r.Acknowledged() > r.HighWatermark() {
		err = p.topic.e.Store.AwaitApplied(ctx)
	}
	return r, err
}

func (p *partition) LeaderBounds(ctx context.Context) (low, end base.Offset, err error) {
	if _, err := p.caughtUp(ctx); err != nil {
		return 0, 0, err
	}
	return p.Bounds(ctx)
}

func (p *partition) StableEnd(ctx context.Context) (base.Offset, error) {
	r, err := p.caughtUp(ctx)
	if err != nil {
		return 0, err
	}
	return r.LastStable(), nil
}

func (p *partition) CountRecords(ctx context.Context, from, to base.Offset, committed bool) (int64, error) {
	r, err := p.local(ctx)
	if err != nil {
		return 0, err
	}
	n, _, err := r.CountRecords(from, to, committed)
	return n, err
}

func (p *partition) OffsetForTime(ctx context.Context, ms int64) (base.Offset, time.Time, error) {
	r, err := p.local(ctx)
	if err != nil {
		return 0, time.Time{}, err
	}
	return local.AwaitOffsetForTime(ctx, r, recordbatch.NewDecompressor(engine.MaxDecompressedBytes), ms)
}

func (p *partition) Trim(ctx context.Context, to base.Offset) (storetype.TrimStats, error) {
	r, err := p.caughtUp(ctx)
	if err != nil {
		return storetype.TrimStats{}, err
	}
	return r.Trim(to)
}

// Expire implements engine.Maintenance.
func (e *Engine) Expire(ctx context.Context, p engine.Partition, to base.Offset) (storetype.TrimStats, error) {
	return p.Trim(ctx, to)
}

func (p *partition) Info(ctx context.Context) (engine.Info, error) {
	r, err := p.local(ctx)
	if err != nil {
		return engine.Info{}, err
	}
	i := describe(p.number, r)
	i.MaxTimestamp, err = r.AwaitMaxTimestamp(ctx)
	return i, err
}

func describe(number int32, r *store.Partition) engine.Info {
	return engine.Info{Number: number, LogStart: r.LogStart(), HighWatermark: r.HighWatermark(), Records: r.Records(), Bytes: r.SizeBytes(), MaxTimestamp: r.MaxTimestamp()}
}

// Reader implements engine.Partition.
func (p *partition) Reader(wake chan<- struct{}, _ int, committed bool) (engine.Reader, error) {
	r, err := p.open()
	if err != nil {
		return nil, err
	}
	r.Watch(wake)
	return reader{r, wake, committed}, nil
}

type reader struct {
	*store.Partition
	wake      chan<- struct{}
	committed bool
}

func (r reader) Unstable() (first base.Offset, open bool) { return r.Blocked(r.committed) }

func (r reader) Read(f *storetype.Fetch, from base.Offset, maxBytes int) error {
	err := r.Partition.Read(f, from, maxBytes)
	if len(f.Batches) == 0 && r.Leaving() {
		f.HighWatermark = from // the topic is being deleted; the reader is notified shortly
	}
	return err
}

// AtEnd is also true for an offset that a producer has been given before the fsync. A consumer that seeks there must wait,
// not reset its position.
func (r reader) AtEnd(at base.Offset) bool {
	return r.HighWatermark() < at && at <= r.Acknowledged() || r.Partition.AtEnd(at)
}

func (r reader) Close() { r.Unwatch(r.wake) }

func (e *Engine) topic(id engine.TopicID) *topic {
	e.mu.RLock()
	defer e.mu.RUnlock()
	return e.topics[id]
}

// Infos implements engine.Topics. It opens a partition only to download the batch with its largest timestamp.
func (e *Engine) Infos(ctx context.Context, id engine.TopicID, stored bool) ([]engine.Info, error) {
	t := e.topic(id)
	if t == nil {
		return nil, engine.ErrTopicDeleted
	}
	name := t.record.Load().Name
	parts := t.parts()
	var bad []error
	err := e.peekUnopened(parts, func(p *partition, err error) {
		bad = append(bad, fmt.Errorf("topic %q partition %d: %w", name, p.number, err))
	})
	if err != nil {
		return nil, engine.WithTopic(name, err)
	}
	infos := make([]engine.Info, len(parts))
	for i, one := range parts {
		p := one.(*partition)
		infos[i] = engine.Info{Number: p.number, MaxTimestamp: -1}
		k, r := p.peekOrOpened()
		if mayDownload := r != nil || k != nil && k.MaxIsBound; mayDownload && !stored {
			if info, err := p.Info(ctx); err != nil {
				bad = append(bad, fmt.Errorf("topic %q partition %d: %w", name, p.number, err))
			} else {
				infos[i] = info
			}
		} else if r != nil {
			infos[i] = describe(p.number, r)
		} else if k != nil {
			infos[i] = engine.Info{Number: p.number, LogStart: k.LogStart, HighWatermark: k.HighWatermark, Records: k.Records, Bytes: k.Bytes, MaxTimestamp: k.MaxTimestamp}
		}
	}
	if t.deleted.Load() { // deleted meanwhile, so the summaries may be of dropped partitions
		return nil, t.gone()
	}
	return infos, errors.Join(bad...)
}

// Ends implements engine.Topics.
func (e *Engine) Ends(ctx context.Context, id engine.TopicID) (ends []base.Offset, _ error) {
	t := e.topic(id)
	if t == nil {
		return nil, engine.ErrTopicDeleted
	}
	err := e.store.AwaitApplied(ctx)
	for _, p := range t.parts() {
		var end base.Offset
		if err == nil {
			_, end, err = p.Bounds(ctx)
		}
		ends = append(ends, end)
	}
	return ends, err
}
