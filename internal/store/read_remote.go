package store

import (
	"context"
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/layout"
)

var (
	errNoSegments = fmt.Errorf("%w: the records are in tiered storage, but no bucket is configured; set Config.Remote or --bucket", storetype.ErrRemote)
)

// readAheadSegments is the number of segments that are requested ahead of a sequential reader.
const readAheadSegments = 3

// Segments is a cache of the segments in remote storage. No method may block.
type Segments interface {
	// Get returns the contents of a segment, which must not be modified. If they are not in memory, it returns
	// ErrDownloading and calls ready later, on any goroutine. Other errors match ErrRemote.
	// position is where in the segment the reader starts, from which the cache learns whether readers make progress.
	Get(id base.PartitionID, s layout.Segment, position uint32, ready func()) ([]byte, error)
	// Prefetch downloads a segment if there is memory to spare.
	Prefetch(id base.PartitionID, s layout.Segment)
	// Done tells that the last reader of a segment does not need it again.
	Done(id base.PartitionID, s layout.Segment)
}

// remoteRead is the state of a dataIter in remote storage.
type remoteRead struct {
	ref     layout.RemoteRef // of the last batch that was read
	segment []byte           // the contents of ref.Segment, or nil
}

// remoteRef returns the current value if it is a reference to remote storage.
func (d *dataIter) remoteRef() (ref layout.RemoteRef, ok bool) {
	v, err := d.ValueAndErr()
	if err != nil { // reading the batch returns it
		return ref, false
	}
	return layout.DecodeRemoteRef(v)
}

// remoteBatch returns the bytes of the current batch, which belong to the cache.
func (d *dataIter) remoteBatch(ref layout.RemoteRef) ([]byte, error) {
	id, cache := entryPartition(d.Key()), d.s.opts.Segments
	if cache == nil {
		return nil, errNoSegments
	}
	if d.remote.segment == nil || d.remote.ref.Segment != ref.Segment {
		s := d.s
		segment, err := cache.Get(id, ref.Segment, ref.Position, func() { s.wake(id) })
		if err != nil {
			return nil, err
		}
		d.remote.segment = segment
	}
	d.remote.ref = ref
	if ref.Position+ref.Size == ref.Segment.Size {
		cache.Done(id, ref.Segment)
	}
	return d.remote.segment[ref.Position:][:ref.Size], nil
}

// wake signals the watchers of a partition, if it is open.
func (s *Store) wake(id base.PartitionID) {
	s.mu.Lock()
	p := s.partitions[id]
	s.mu.Unlock()
	if p != nil {
		p.mu.RLock()
		defer p.mu.RUnlock()
		p.wakeLocked()
	}
}

// endRemoteRead finishes a Read from d that has ended with err. A sequential reader gets the next segments requested.
func (p *Partition) endRemoteRead(f *storetype.Fetch, d *dataIter, err error) error {
	switch last := d.remote.ref; {
	case d.remote.segment == nil:
	case f.Lookup:
		p.store.opts.Segments.Done(p.id, last.Segment)
	case last.Position+last.Size > last.Segment.Size/2:
		p.prefetch(last.Segment.End)
	}
	if len(f.Batches) > 0 && errors.Is(err, storetype.ErrDownloading) {
		return nil
	}
	return err
}

// prefetch requests the segments from an offset on. Errors are left to the read that needs the data.
func (p *Partition) prefetch(from base.Offset) {
	j, err := p.join(p.store.db, p.HighWatermark())
	if err != nil {
		return
	}
	defer func() { _ = j.close() }()
	for range readAheadSegments {
		j.found = false
		if !j.seek(from) || j.find() != nil {
			return
		}
		ref, ok := j.data.remoteRef()
		if !ok {
			return
		}
		p.store.opts.Segments.Prefetch(p.id, ref.Segment)
		from = ref.Segment.End
	}
}

// ReadWait is Read, but waits for a download instead of returning ErrDownloading.
func (p *Partition) ReadWait(ctx context.Context, f *storetype.Fetch, from base.Offset, maxBytes int) error {
	return storetype.AwaitDownloads(ctx, p, func() error { return p.Read(f, from, maxBytes) })
}

// RemoteTime returns the maximum timestamp of the batch at an offset, if that batch is in remote storage. It
// downloads nothing.
func (p *Partition) RemoteTime(at base.Offset) (ms int64, remote bool, err error) {
	if !p.store.HasRemote() {
		return 0, false, nil
	}
	err = p.scanTimes(func(t *timeScan) error {
		if !t.holding(at) {
			return nil
		}
		if err := t.seekData(); err != nil {
			return err
		}
		ref, ok := t.data.remoteRef()
		ms, remote = ref.MaxTimestamp, ok
		return nil
	})
	return ms, remote, err
}

// awaitSegments is AwaitDownloads for a partition of a View, whose watchers are those of the store's partition.
func (s *Store) awaitSegments(id base.PartitionID, read func() error) error {
	if !s.HasRemote() {
		return read()
	}
	p, err := s.Partition(id)
	if err != nil {
		return err
	}
	return storetype.AwaitDownloads(context.Background(), p, read)
}
