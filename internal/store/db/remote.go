package db

import (
	"fmt"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

var (
	errNoSegments = fmt.Errorf("%w: the records are in tiered storage, but no bucket is configured; set Config.Remote or --bucket", storetype.ErrRemote)
)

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

// remoteRead is the state of a DataIter in remote storage.
type remoteRead struct {
	ref     layout.RemoteRef // of the last batch that was read
	segment []byte           // the contents of ref.Segment, or nil
}

// RemoteRef returns the current value if it is a reference to remote storage.
func (d *DataIter) RemoteRef() (ref layout.RemoteRef, ok bool) {
	v, err := d.ValueAndErr()
	if err != nil { // reading the batch returns it
		return ref, false
	}
	return layout.DecodeRemoteRef(v)
}

// remoteBatch returns the bytes of the current batch, which belong to the cache.
func (d *DataIter) remoteBatch(ref layout.RemoteRef) ([]byte, error) {
	id, cache := keys.EntryPartition(d.Key()), d.db.opts.Segments
	if cache == nil {
		return nil, errNoSegments
	}
	if d.remote.segment == nil || d.remote.ref.Segment != ref.Segment {
		owner := d.db.owner
		segment, err := cache.Get(id, ref.Segment, ref.Position, func() { owner.Wake(id) })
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

// LastRemote returns the reference of the last batch that was read from remote storage, if there is one.
func (d *DataIter) LastRemote() (ref layout.RemoteRef, ok bool) {
	return d.remote.ref, d.remote.segment != nil
}
