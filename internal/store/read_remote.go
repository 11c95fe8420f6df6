package store

import (
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
)

// readAheadSegments is the number of segments that are requested ahead of a sequential reader.
const readAheadSegments = 3

// endRemoteRead finishes a Read from d that has ended with err. A sequential reader gets the next segments requested.
func (p *Partition) endRemoteRead(f *storetype.Fetch, d *db.DataIter, err error) error {
	switch last, ok := d.LastRemote(); {
	case !ok:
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
	j, err := p.join(p.store.KV(), p.HighWatermark())
	if err != nil {
		return
	}
	defer func() { _ = j.close() }()
	for range readAheadSegments {
		j.found = false
		if !j.seek(from) || j.find() != nil {
			return
		}
		ref, ok := j.data.RemoteRef()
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
		ref, ok := t.data.RemoteRef()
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
