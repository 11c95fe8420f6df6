package index

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/table/watch"
	"github.com/leatlog/leat/internal/topic/catalog"
)

const (
	// fetchBytes limits a read of the log, unless its first batch is larger. Queries wait while its records are applied.
	fetchBytes = 256 << 10
	// readersMax is how many partitions are read at once.
	readersMax = 32
	// tooLargePause is for how long queries fail after a table's indexes have exceeded the limit. The next one builds
	// them again, since rows may have been deleted meanwhile.
	tooLargePause = time.Minute
	// stallCheck is how often a query that waits for the log checks whether the table is still available.
	stallCheck = time.Second
	// progressInterval is the time between the log messages of a long build.
	progressInterval = 10 * time.Second
)

// errRestart means that the state was discarded, and must be built again.
var errRestart = errors.New("the index must be built again")

// follower derives the indexes of one table from its log.
type follower struct {
	set   *Set
	table *table.Table

	// reading is held by the one query that reads the log. Its capacity is 1, and it is acquired before mu. Its holder may read
	// a state without mu, since only it modifies one.
	reading chan struct{}

	mu       sync.RWMutex
	indexes  []*Index
	state    *state    // nil before the first query, and after it was discarded
	tooLarge time.Time // when the state was last discarded for its size
}

// whenRead calls use, with f.mu held, once the state includes the snapshot with the given last offsets. The caller must have
// entered Options.Calls.
func (f *follower) whenRead(ctx context.Context, x *Index, newest []base.Offset, use func(*state)) error {
	for !f.useIfRead(newest, use) {
		err := f.readThrough(ctx, newest)
		if errors.Is(err, ErrTooLarge) {
			return fmt.Errorf("%w: index %q of table %q does not fit in the %d bytes of Config.IndexBytes, which all indexes share; raise it, or index fewer rows",
				ErrTooLarge, x.name, f.table.Topic.Name, f.set.opts.LimitBytes)
		}
		if err != nil && err != errRestart {
			return err
		}
	}
	return nil
}

func (f *follower) useIfRead(newest []base.Offset, use func(*state)) bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	isRead := f.state != nil && f.state.hasRead(newest)
	if isRead {
		use(f.state)
	}
	return isRead
}

// readThrough applies the log of each partition up to and including an offset.
func (f *follower) readThrough(ctx context.Context, newest []base.Offset) error {
	select {
	case f.reading <- struct{}{}:
		defer func() { <-f.reading }()
	case <-ctx.Done():
		return fmt.Errorf("table %q: waiting for its indexes to catch up: %w", f.table.Topic.Name, ctx.Err())
	}
	parts, err := f.table.Partitions()
	if err != nil {
		return err
	}
	if len(parts) != len(newest) {
		return engine.WithTopic(f.table.Topic.Name, errors.New("table has gained partitions during the query"))
	}
	s, err := f.currentState(len(parts))
	if err != nil {
		return err
	}
	r := logReader{follower: f, state: s, unpack: recordbatch.NewDecompressor(engine.MaxDecompressedBytes), logged: time.Now()}
	began := time.Now()
	behind := slices.DeleteFunc(slices.Clone(parts), func(p *catalog.Partition) bool { return s.parts[p.Number].next > newest[p.Number] })
	for some := range slices.Chunk(behind, readersMax) {
		if err := r.readPartitions(ctx, some, newest); err != nil {
			return err
		}
	}
	if !s.built {
		s.built = true
		f.set.opts.Logger.Info("indexes built", "topic", f.table.Topic.Name, "rows", s.rows.len, "bytes", s.bytes, "took", time.Since(began).Round(time.Millisecond))
	}
	return nil
}

// currentState returns the state, which it creates if necessary.
func (f *follower) currentState(partitions int) (*state, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.tooLarge.IsZero() && time.Since(f.tooLarge) < tooLargePause {
		return nil, ErrTooLarge
	}
	if f.state == nil || len(f.state.parts) != partitions { // a topic can gain partitions while it is not a table
		f.state = newState(f.indexes, partitions)
	}
	return f.state, nil
}

// discard frees the state, and returns the reason, which is errRestart or ErrTooLarge.
func (f *follower) discard(why error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state = nil
	if why == ErrTooLarge {
		f.tooLarge = time.Now()
	}
	return why
}

// logReader is one call of readThrough.
type logReader struct {
	follower *follower
	state    *state
	unpack   *recordbatch.Decompressor
	packer   packer
	changes  []change
	logged   time.Time // when progress was last logged
}

// readPartitions applies the records of some partitions up to and including their newest offsets. The readers of other
// processes make their first fetches at the same time.
func (r *logReader) readPartitions(ctx context.Context, parts []*catalog.Partition, newest []base.Offset) error {
	wake := make(chan struct{}, 1)
	logs := make([]engine.Reader, len(parts))
	for i, p := range parts {
		log, err := p.At.Reader(wake, fetchBytes, true)
		if err != nil {
			return p.MapError(err)
		}
		defer log.Close()
		logs[i] = log
		watch.Readable(log, r.state.parts[p.Number].next) // starts the fetch
	}
	for i, p := range parts {
		if err := r.readPartition(ctx, p, logs[i], wake, newest[p.Number]); err != nil {
			return err
		}
	}
	return nil
}

// readPartition applies a partition's records up to and including an offset.
func (r *logReader) readPartition(ctx context.Context, p *catalog.Partition, log engine.Reader, wake chan struct{}, through base.Offset) error {
	opts, at := &r.follower.set.opts, &r.state.parts[p.Number]
	stalled := time.NewTimer(stallCheck)
	defer stalled.Stop()
	for at.next <= through {
		if watch.Readable(log, at.next) {
			if err := r.readOnce(log, p); err != nil {
				return err
			}
			base.Signal(wake)
		}
		if at.next > through {
			break
		}
		select {
		case <-wake:
		case <-stalled.C:
			// A reader waits silently for a table that was deleted, a commit that has failed, or a server that is gone.
			// So the query fails as soon as a lookup would.
			_, _, err := r.follower.table.Get(ctx, []byte{}, table.Current)
			if err = cmp.Or(opts.Failure(), err); err != nil && ctx.Err() == nil {
				return err
			}
			stalled.Reset(stallCheck)
		case <-opts.Calls.Stopping().Done():
			return engine.ErrClosed
		case <-ctx.Done():
		}
		if ctx.Err() != nil {
			return r.interrupted(log, p, ctx.Err())
		}
		if time.Since(r.logged) >= progressInterval {
			r.logged = time.Now()
			opts.Logger.Info("indexes are catching up", "topic", p.Topic.Name, "partition", p.Number, "offset", at.next, "end", through+1)
		}
	}
	return nil
}

// interrupted returns the error for a context that has ended before the partition was read.
func (r *logReader) interrupted(log engine.Reader, p *catalog.Partition, ended error) error {
	next := r.state.parts[p.Number].next
	if first, open := log.Unstable(); open && first <= next {
		return fmt.Errorf("table %q partition %d: its indexes wait for the transaction that is open since offset %d: %w", p.Topic.Name, p.Number, first, ended)
	}
	return fmt.Errorf("table %q partition %d: its indexes are catching up, at offset %d: %w", p.Topic.Name, p.Number, next, ended)
}

// readOnce applies the records of one read.
func (r *logReader) readOnce(log engine.Reader, p *catalog.Partition) error {
	f, at := r.follower, &r.state.parts[p.Number]
	fetch := storetype.Fetch{Committed: true}
	err := log.Read(&fetch, at.next, fetchBytes)
	outside, isOutside := errors.AsType[*storetype.OffsetOutOfRangeError](err)
	if isOutside && outside.LogStart <= at.next {
		return p.MapError(err) // the log ends before the offsets that were read, which only a loss of data explains
	}
	if err != nil && !isOutside && len(fetch.Batches) == 0 {
		return r.readError(watch.FetchError(log, p.Number, at.next, err), p)
	}
	start := fetch.LogStart
	if isOutside {
		start = outside.LogStart
	}
	gap := !isOutside && engine.HasGap(&fetch, at.next)

	// DeleteRecords has removed rows, or compaction has removed tombstones while no query ran. Queries would skip the entries
	// of those rows, but nothing would ever free them.
	trimmed := start > at.first && at.next > at.first
	missedTombstones := gap && r.state.built && at.next < log.TombstonesFrom()
	if trimmed || missedTombstones {
		return f.discard(errRestart)
	}
	if isOutside {
		return r.publish(func() { at.first, at.next = start, start })
	}

	// Another process's reader ends fetch.HighWatermark with the batches that it returns, and keeps the real one to itself.
	last := max(fetch.HighWatermark, log.HighWatermark()) - 1
	next, err := r.decode(&fetch, p, at.next, last)
	if err != nil {
		return r.readError(err, p)
	}
	return r.publish(func() {
		if gap {
			// Compaction has removed a record in favor of a later one, which is below the high watermark. A snapshot from
			// between the two has a row whose entries were never derived.
			at.completeFrom = max(at.completeFrom, last)
		}
		for _, c := range r.changes {
			r.state.apply(at, c)
		}
		at.next = next
	})
}

// decode sets r.changes to those of a read, and returns the offset that follows them. last is the partition's last offset.
func (r *logReader) decode(fetch *storetype.Fetch, p *catalog.Partition, from, last base.Offset) (next base.Offset, err error) {
	if len(fetch.Batches) > 0 {
		r.follower.set.opts.Fetched(fetch.Bytes)
	}
	r.changes = r.changes[:0]
	return watch.VisitFetch(fetch, p.Number, from, r.unpack, func(in *watch.Record) bool {
		// An earlier version could store a row in the wrong partition. No lookup finds such a row.
		if in.Key == nil || recordbatch.KeyPartition(in.Key, int32(len(r.state.parts))) != p.Number {
			return true
		}
		c := change{visible: in.Offset}
		if in.Transactional {
			c.visible = last // the record takes effect with its transaction's marker, which is not above that
		}
		if in.Value != nil {
			c.row = r.pack(engine.Record{Topic: p.Topic.Name, Partition: p.Number, Offset: in.Offset, Key: in.Key, Value: in.Value})
		}
		if c.row == "" {
			c.key = string(in.Key)
		}
		r.changes = append(r.changes, c)
		return true
	})
}

// pack returns the packed row of a record. It keeps no error, because a query gets it from its own read of the row.
func (r *logReader) pack(record engine.Record) string {
	r.packer.begin(record.Key)
	var decoder Decoder
	var row any
	var undecodable error
	for _, x := range r.state.indexes {
		if x.decoder != decoder {
			decoder = x.decoder
			row, undecodable = decoder.Decode(record)
		}
		if undecodable != nil || x.pack(&r.packer, row) != nil {
			r.packer.addInvalid(x.number)
		}
	}
	return r.packer.finish()
}

// pack adds the entries of a decoded row.
func (x *Index) pack(p *packer, row any) error {
	return x.values(row, func(value []byte) { p.addValue(x.number, value) })
}

// publish calls modify with the follower's lock held, and then checks the limit.
func (r *logReader) publish(modify func()) error {
	f := r.follower
	f.mu.Lock()
	current, before := f.state == r.state, r.state.bytes
	if current {
		modify()
	}
	f.mu.Unlock()
	if !current {
		return errRestart // another index has been declared
	}
	if r.state.bytes <= before || f.set.Metrics().Bytes <= f.set.opts.LimitBytes {
		return nil
	}
	f.set.opts.Logger.Warn("indexes exceed their memory limit; their queries fail", "topic", f.table.Topic.Name, "limit", f.set.opts.LimitBytes)
	return f.discard(ErrTooLarge)
}

// readError returns a *watch.ReadError for corrupt records, and otherwise the cause.
func (r *logReader) readError(err error, p *catalog.Partition) error {
	if read, ok := err.(*watch.ReadError); ok && read.Next == 0 {
		return p.MapError(read.Err)
	}
	return err
}
