package mirror

import (
	"context"
	"errors"
	"math/bits"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/wire"
)

// An echo is a source record that came from the target topic, and is skipped. A clone of the target has the same topic id,
// so the mirror looks for the original: always on a local target, and otherwise in samples that become rarer.

const (
	// echoFetchBytes is how much of a local target is read at a time, for up to echoReadersMax partitions.
	echoFetchBytes = 32 << 10
	echoReadersMax = 64
)

var errForeignEcho = errors.New("its origin is the target topic, which lacks it: the target was cloned or restored; " +
	"create the topics of a clone after its first start")

// echoes is the history of one cursor's echoes.
type echoes struct {
	count uint64
	next  map[int32]int64 // by target partition, the offset after the last origin
}

// echoReader reads the target during one chunk.
type echoReader struct {
	bounds  *adminclient.Bounds
	readers map[int32]*reader
}

// checkEcho returns errForeignEcho if a record did not come from the place in the target that its origin names.
func (c *copier) checkEcho(ctx context.Context, cur *cursor, from *echoReader, rec *recordbatch.Record, origin place) error {
	e := &cur.echoes
	if origin.partition >= cur.route.target.partitions() {
		return errForeignEcho
	}
	// Clones count from the same offset, so their origins go back.
	if c.target.isLocal || bits.OnesCount64(e.count) <= 1 || origin.offset < e.next[origin.partition] {
		original, err := from.read(ctx, c.target.probe(cur.route.target, origin.partition), origin.offset)
		if err != nil {
			return err
		}
		// On the way here, Map may have changed the timestamp or the content, and the source may have replaced the timestamp.
		if original != nil && original.Timestamp != rec.Timestamp && !cur.route.source.keeps.fromAppend &&
			checksum(original) != wire.Checksum(original.Timestamp, rec.Key, rec.Value) {
			return errForeignEcho
		}
	}
	if e.next == nil {
		e.next = make(map[int32]int64)
	}
	e.count, e.next[origin.partition] = e.count+1, origin.offset+1
	return nil
}

// read returns the record at an offset or its digest, or nil if it was removed or the mirror may not read it.
func (e *echoReader) read(ctx context.Context, p probe, offset int64) (*recordbatch.Record, error) {
	if e.bounds == nil {
		e.bounds, e.readers = new(p.bounds(ctx, p.topic)), make(map[int32]*reader)
	}
	switch start, end, err := e.bounds.Of(p.topic.partition(p.partition)); {
	case err != nil || offset < start:
		return nil, p.wrap(err)
	case offset >= end:
		return nil, errForeignEcho
	}
	if r := e.readers[p.partition]; r != nil && r.next <= offset {
		if rec := r.seek(offset); rec != nil {
			return rec, nil
		}
	}
	size := int32(1)
	p.lookup = !p.isLocal
	if p.isLocal {
		size = echoFetchBytes
	}
	data, err := p.fetch(ctx, offset, size, false)
	if isAny(err, kerr.OffsetOutOfRange, kerr.TopicAuthorizationFailed) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if len(e.readers) >= echoReadersMax {
		clear(e.readers)
	}
	r := newReader(data, offset, recordbatch.NewDecompressor(batchBytesMax))
	if !p.lookup {
		e.readers[p.partition] = r
	}
	rec := r.seek(offset)
	return rec, p.wrap(r.err)
}
