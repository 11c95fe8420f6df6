package store

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
	"github.com/leatlog/leat/internal/store/layout"
	"github.com/leatlog/leat/internal/store/vlog"
)

// owner is the Owner of a Store's DB. It is a type of its own, so that the Store does not export these methods.
type owner struct{ *Store }

func (s owner) FirstLogged(id base.ShardID) base.RaftIndex { return s.firstLogged(id) }
func (s owner) CloseOldViews(now time.Time) error          { return s.closeOldViews(now, false) }
func (s owner) SweepSegments()                             { s.sweepSegments() }
func (s owner) OwnsStaged(name string) bool                { return s.ownsStaged(name) }

func (s owner) Wake(id base.PartitionID) {
	if p := s.openPartition(id); p != nil {
		p.mu.RLock()
		defer p.mu.RUnlock()
		p.wakeLocked()
	}
}

func (s owner) KindsToReclaim(ids []base.PartitionID) []byte {
	kinds := []byte{keys.KindData, keys.KindIndex, keys.KindRows, keys.KindShare}
	n := 2
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, id := range ids {
		if p := s.partitions[id]; p == nil { // dropped
			return kinds
		} else if p.rows.Load() != nil {
			n = 3
		}
	}
	return kinds[:n]
}

func (s owner) PinsOf(live []db.LiveValue) (pins []db.ValuePin) {
	for i, v := range live {
		if i+1 < len(live) && live[i+1].Partition == v.Partition {
			continue
		}
		p, _, err := s.lookup(v.Partition)
		if err != nil || p.movable(v.At) { // MoveValues reports the error
			continue
		}
		pin := db.ValuePin{Partition: v.Partition, At: v.At}
		if p != nil {
			pin.Shard = p.Shard()
		}
		if j := slices.IndexFunc(pins, func(o db.ValuePin) bool { return o.Shard == pin.Shard }); j < 0 {
			pins = append(pins, pin)
		} else if pin.At > pins[j].At {
			pins[j] = pin
		}
	}
	return pins
}

func (s owner) Pinned(v db.ValuePin) bool {
	p, _, err := s.lookup(v.Partition)
	return err == nil && !p.movable(v.At)
}

// movable reports whether the batch at a position belongs to the partition alone, and not to a Raft
// log, which may remove it at any time. p is nil if the partition is not yet created or was dropped.
func (p *Partition) movable(at base.Offset) bool {
	switch {
	case p == nil:
		return false
	case p.sh == nil: // the partition of a Raft log payload may have been opened before its creation
		return at < p.HighWatermark()
	}
	return !p.sh.importing() && base.RaftIndex(at) < p.store.firstLogged(p.sh.id)
}

func (s owner) MoveValues(ctx context.Context, live []db.LiveValue) (all bool, err error) {
	for len(live) > 0 {
		if err := s.AwaitTap(ctx); err != nil {
			return false, err
		}
		n, size := 0, 0
		for n < len(live) && live[n].Partition == live[0].Partition && (n == 0 || int64(size) < s.Volume().Scaled(chunkWriteBytes, 16)) {
			size += int(live[n].Ref.Size)
			n++
		}
		p, _, err := s.lookup(live[0].Partition)
		if err != nil || p == nil {
			return false, err
		}
		if all, err := p.moveValues(live[:n]); err != nil || !all {
			return false, err
		}
		live = live[n:]
	}
	return true, nil
}

// moveValues moves batches of one partition, in one commit.
func (p *Partition) moveValues(live []db.LiveValue) (all bool, err error) {
	// Exclude trims and compactions, which could remove the batches being moved.
	p.maintenance.Lock()
	defer p.maintenance.Unlock()
	if !p.movable(live[len(live)-1].At) {
		return false, nil
	}
	size := 0
	for _, v := range live {
		size += int(v.Ref.Size)
	}
	if err := p.store.AdmitInternal(size); err != nil {
		return false, err
	}
	batches, err := p.readValues(live)
	if err != nil {
		return false, err
	}
	err = p.change(func(b *kv.Batch, _ *layout.PartitionState) error {
		for i, v := range live {
			key := keys.Entry(keys.KindData, p.id, v.At)
			now, ok, err := p.store.GetKey(key)
			if err != nil {
				return err
			}
			// Since the batch was read, it may have been tiered, or removed by a Raft command. Writing it would undo
			// that.
			if ref, isRef := vlog.DecodeRef(now); !ok || !isRef || ref != v.Ref {
				continue
			}
			if err := b.Set(key, batches[i]); err != nil {
				return err
			}
		}
		return nil
	}, nil)
	if errors.Is(err, storetype.ErrPartitionDropped) {
		return true, nil
	}
	return err == nil, err
}

// readValues reads batches from the value log. The result is nil for a batch that has been removed or tiered.
func (p *Partition) readValues(live []db.LiveValue) (batches [][]byte, err error) {
	defer p.recoverPanic(&err)
	it, err := p.store.NewDataIter(p.store.KV(), &pebble.IterOptions{
		LowerBound: keys.Partition(keys.KindData, p.id), UpperBound: keys.PartitionEnd(keys.KindData, p.id),
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	batches = make([][]byte, len(live))
	for i, v := range live {
		key := keys.Entry(keys.KindData, p.id, v.At)
		if !it.SeekGE(key) || !bytes.Equal(it.Key(), key) {
			if err := it.Error(); err != nil {
				return nil, p.readError(v.At, err)
			}
			continue
		}
		if _, tiered := it.RemoteRef(); tiered {
			continue
		}
		b, err := it.Batch()
		if _, err = it.Verify(b, err); err != nil {
			return nil, fmt.Errorf("moving the batch at position %d of partition %d: %w", v.At, p.id, err)
		}
		batches[i] = bytes.Clone(b)
	}
	return batches, nil
}
