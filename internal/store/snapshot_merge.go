package store

import (
	"errors"
	"fmt"
	iofs "io/fs"
	"math"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/binfmt"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// A snapshot that continues prefixes is installed in three steps, all of which are repeated after a
// crash:
//
//  1. importer.clear marks the import as incomplete, cuts the installed partitions back to their
//     prefixes, and writes their new state records.
//  2. The segments are ingested layer by layer, and then the snapshot's own sstables.
//  3. One write removes the batches below the new log start offsets and completes the import.

// mergedPartition is a partition of a staged snapshot that continues a prefix.
type mergedPartition struct {
	id base.PartitionID
	// installed and installedPosition are as in holding.
	installed         base.Offset
	installedPosition base.RaftIndex
	// state is the sender's, except that CompactedTo covers only the staged batches. bytes and records
	// count those batches.
	state          layout.PartitionState
	bytes, records uint64
}

func (m *mergedPartition) appendTo(b []byte) []byte {
	b = binfmt.AppendUvarints(b, uint64(m.id), uint64(m.installed), uint64(m.installedPosition), m.bytes, m.records)
	return binfmt.AppendBytes(b, m.state.Encode())
}

func (m *mergedPartition) decode(d *binfmt.Decoder) {
	m.id, m.installed = base.PartitionID(d.Uvarint()), d.Offset()
	m.installedPosition = base.RaftIndex(d.UvarintUpTo(math.MaxUint64 - 1))
	m.bytes, m.records = d.UvarintUpTo(math.MaxInt64), d.UvarintUpTo(math.MaxInt64)
	if m.state.Decode(d.Bytes()) != nil {
		d.Fail("invalid field")
	}
}

// mergedStates returns the state records of the merged partitions, which count all their installed and
// staged batches. If an interrupted install has cut the installed partitions, it omits those: their
// records are written already.
func (i *importer) mergedStates(cut bool) (map[base.PartitionID]layout.PartitionState, error) {
	states := make(map[base.PartitionID]layout.PartitionState)
	for _, m := range i.staged.merged {
		st, bytes, records := m.state, m.bytes, m.records
		if m.installed > 0 {
			if cut {
				continue
			}
			p, _, err := i.s.lookup(m.id)
			if errors.Is(err, ErrCorrupt) {
				// Until the replica is rebuilt, the prefix counts as neither trimmed nor compacted.
				if err := i.markCorrupt(err); err != nil {
					return nil, err
				}
				st.BytesTotal, st.CompactedTo = max(st.BytesTotal, bytes), st.LogStart
				st.BytesRemoved, st.RecordsRemoved = 0, 0
				states[m.id] = st
				continue
			}
			if err != nil {
				return nil, err
			}
			if p == nil || p.sh != i.sh || p.HighWatermark() < m.installed {
				return nil, fmt.Errorf("%w: partition %d lacks the batches below offset %d, which the snapshot omits", ErrCorrupt, m.id, m.installed)
			}
			// The replica may have applied more entries during the transfer.
			later, err := i.count(m.id, m.installed, math.MaxInt64)
			if err != nil {
				return nil, err
			}
			bytes += uint64(p.SizeBytes()) - later.bytes
			// later is too low if count stopped at a corrupt entry.
			records = min(records+uint64(p.Records())-later.records, st.RecordsTotal)
			st.BytesTotal, st.CompactedTo = max(st.BytesTotal, p.app.BytesTotal), min(st.CompactedTo, p.CompactedTo())
		}
		st.BytesTotal, st.CompactedTo = max(st.BytesTotal, bytes), max(st.CompactedTo, st.LogStart)
		st.BytesRemoved, st.RecordsRemoved = st.BytesTotal-bytes, st.RecordsTotal-records
		states[m.id] = st
	}
	return states, nil
}

// batchCount counts a range of batches.
type batchCount struct {
	bytes, records uint64
	end            base.Offset    // of the last batch
	position       base.RaftIndex // of the last batch
}

// count counts a partition's batches that lie entirely in [lo, hi). Unlike readers, it works during
// an import.
//
// At a corrupt entry it stops and marks the replica as corrupt, which has it rebuilt. Raft has accepted
// the snapshot, so an error would fail the node, and again on every start.
func (i *importer) count(id base.PartitionID, lo, hi base.Offset) (n batchCount, err error) {
	p := &Partition{id: id, store: i.s}
	err = p.scanIndex(lo, hi, func(at base.Offset, e *layout.IndexEntry) bool {
		if e.LastOffset(at) >= hi {
			return false
		}
		e.ImplyPosition(at)
		n = batchCount{n.bytes + uint64(e.Size), n.records + uint64(e.Records), e.LastOffset(at) + 1, e.Position}
		return true
	})
	if errors.Is(err, ErrCorrupt) {
		err = i.markCorrupt(err)
	}
	return n, err
}

// markCorrupt marks the replica as corrupt until it is removed. The mark is stored, because the install
// may delete the corrupt keys and leave only wrong sizes, which no read detects.
func (i *importer) markCorrupt(cause error) error {
	i.s.shardDamaged(i.sh.id, cause)
	replicas, err := i.s.replicasOf(i.sh.id)
	if err != nil {
		return err
	}
	return i.s.writeDirectly(true, func(b *pebble.Batch) (err error) {
		for _, r := range replicas {
			err = errors.Join(err, b.Set(keys.RaftMeta(r.Shard, r.Replica, keys.RaftCorrupt), []byte(cause.Error()), nil))
		}
		return err
	})
}

// cut deletes the keys of an installed partition that follow its prefix, except the payloads of the
// Raft log entries above upTo.
func (i *importer) cut(b *pebble.Batch, m *mergedPartition, upTo base.RaftIndex) error {
	err := errors.Join(
		b.DeleteRange(keys.Entry(keys.KindIndex, m.id, m.installed), keys.PartitionEnd(keys.KindIndex, m.id), nil),
		b.DeleteRange(keys.Position(m.id, m.installedPosition+1), keys.Position(m.id, upTo+1), nil),
		b.Delete(keys.Tombstones(m.id), nil), // the sender may have removed others
		b.Delete(keys.Revisit(m.id), nil),
	)
	if i.s.HasShares() { // a snapshot has them whole
		err = errors.Join(err, b.DeleteRange(keys.Partition(keys.KindShare, m.id), keys.PartitionEnd(keys.KindShare, m.id), nil))
	}
	if !i.staged.transacts {
		return err
	}
	from, to := rowSpan{from: committedRows.to}.keys(m.id)
	return errors.Join(err,
		b.DeleteRange(keys.Entry(keys.KindAborted, m.id, m.installed), keys.PartitionEnd(keys.KindAborted, m.id), nil),
		b.DeleteRange(from, to, nil),
	)
}

// merge runs steps 2 and 3.
func (i *importer) merge() error {
	for _, paths := range append(i.staged.layerPaths(i.s, i.dir), tablePaths(i.s, i.dir, i.staged.tables)) {
		if err := i.ingestLinks(paths); err != nil {
			return err
		}
	}
	removed := make([]batchCount, len(i.staged.merged))
	err := i.s.writeDirectly(true, func(b *pebble.Batch) (err error) {
		for n, m := range i.staged.merged {
			if removed[n], err = i.trim(b, m.id); err != nil {
				return err
			}
		}
		rec := layout.ShardRecord{Applied: i.applied}
		return b.Set(keys.Shard(keys.KindShard, i.sh.id), rec.Encode(), nil)
	})
	if err != nil {
		return err
	}
	for n, m := range i.staged.merged {
		r := removed[n]
		i.s.garbage.add(m.id, int64(r.bytes), max(r.end, base.Offset(r.position)+1), m.state.StoredBytes())
	}
	return nil
}

// ingestLinks ingests sstables through new links. Pebble deletes the names that it is given, and a
// repeated install needs the originals.
func (i *importer) ingestLinks(paths []string) error {
	if len(paths) == 0 {
		return nil
	}
	links := make([]string, len(paths))
	for n, path := range paths {
		links[n] = path + ".link"
		if err := i.s.fs.Remove(links[n]); err != nil && !errors.Is(err, iofs.ErrNotExist) {
			return err
		}
		if err := vfs.LinkOrCopy(i.s.fs, path, links[n]); err != nil {
			return err
		}
	}
	return i.s.ingest(links)
}

// trim deletes the batches of a merged partition that are below its log start offset.
func (i *importer) trim(b *pebble.Batch, id base.PartitionID) (batchCount, error) {
	key := keys.Partition(keys.KindState, id)
	v, _, err := i.s.get(key)
	if err != nil {
		return batchCount{}, err
	}
	var st layout.PartitionState
	if err := st.Decode(v); err != nil {
		return batchCount{}, fmt.Errorf("%w: partition %d: %w", ErrCorrupt, id, err)
	}
	n, err := i.count(id, 0, st.LogStart)
	if err != nil || n.bytes == 0 {
		return n, err
	}
	st.BytesRemoved += n.bytes
	st.RecordsRemoved += n.records
	if i.staged.transacts {
		err = b.DeleteRange(keys.Entry(keys.KindAborted, id, 0), keys.Entry(keys.KindAborted, id, n.end), nil)
	}
	return n, errors.Join(err,
		b.DeleteRange(keys.Entry(keys.KindIndex, id, 0), keys.Entry(keys.KindIndex, id, n.end), nil),
		b.DeleteRange(keys.Position(id, 0), keys.Position(id, n.position+1), nil),
		b.Set(key, st.Encode(), nil),
	)
}
