package segments

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat/internal/backup/bucket"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine/storetype"
)

// deletesAtOnce is the number of concurrent requests of Collector.Collect.
const deletesAtOnce = 8

// Floors holds, for some partitions, the offset below which no record is needed.
type Floors map[base.PartitionID]base.Offset

// Deleted is the floor of a deleted partition.
const Deleted base.Offset = math.MaxInt64

// Lower lowers f so that it also keeps the records that another state needs.
func (f Floors) Lower(other Needs) {
	for id, floor := range f {
		f[id] = min(floor, other.Floor(id))
		if f[id] == 0 {
			delete(f, id)
		}
	}
}

// Range is the partition ids in [lo, hi).
type Range [2]base.PartitionID

// Unused returns the ids below next that are not in use, in order. It sorts used.
func Unused(used []base.PartitionID, next base.PartitionID) (unused []Range) {
	slices.Sort(used)
	lo := base.PartitionID(1)
	for _, id := range append(used, next) {
		if hi := min(id, next); lo < hi {
			unused = append(unused, Range{lo, hi})
		}
		lo = max(lo, id+1)
	}
	return unused
}

// Needs describes the segments that one state of a Log needs. It is known without a request to the bucket. The zero value
// needs all segments.
type Needs struct {
	Floors Floors `json:"floors,omitempty"`
	// Deleted has the deleted partitions, in order. Release 08a06da has them in Floors instead.
	Deleted []Range `json:"deleted,omitempty"`
}

// Floor returns the offset below which no record of a partition is needed.
func (n Needs) Floor(id base.PartitionID) base.Offset {
	i, _ := slices.BinarySearchFunc(n.Deleted, id, func(r Range, id base.PartitionID) int { return cmp.Compare(r[1]-1, id) })
	if i < len(n.Deleted) && n.Deleted[i][0] <= id {
		return Deleted
	}
	return n.Floors[id]
}

// Numbering is the partition ids under which a cluster's backup stores segments.
type Numbering struct {
	// Topics has the ids of partitions 0, 1 and so on, by the hexadecimal id of the topic.
	Topics map[string][]base.PartitionID `json:"topics,omitempty"`
	// Next is above all ids that were ever used.
	Next base.PartitionID `json:"next"`
}

// Partitions returns the ids in a range that have segments, in order.
func Partitions(ctx context.Context, b bucket.Bucket, r Range) (ids []base.PartitionID, err error) {
	for name, err := range bucket.Names(ctx, b, prefix, partitionPrefix(r[0])) {
		switch id, _, ok := parseName(name); {
		case err != nil:
			return nil, fmt.Errorf("%w: %w", storetype.ErrRemote, err)
		case ok && id >= r[1]:
			return ids, nil
		case ok && (len(ids) == 0 || ids[len(ids)-1] != id):
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// Collector deletes segments. It makes requests only for what has changed since its last collection. The zero value is ready.
// It is not safe for concurrent use.
type Collector struct {
	deleted []Range            // as of the last listing
	listed  []base.PartitionID // the result of that listing
	done    Floors
}

// Pending returns the floors of the current state below which the bucket may still have segments.
func (c *Collector) Pending(ctx context.Context, b bucket.Bucket, now Needs) (Floors, error) {
	if d := now.Deleted; len(d) > 0 && !slices.Equal(d, c.deleted) {
		listed, err := Partitions(ctx, b, Range{d[0][0], d[len(d)-1][1]})
		if err != nil {
			return nil, err
		}
		c.deleted, c.listed, c.done = d, listed, nil
	}
	floors := make(Floors)
	for _, id := range slices.AppendSeq(slices.Clone(c.listed), maps.Keys(now.Floors)) {
		if floor := now.Floor(id); floor > c.done[id] {
			floors[id] = floor
		}
	}
	return floors, nil
}

// Collect deletes the segments that end at or below their partition's floor.
func (c *Collector) Collect(ctx context.Context, b bucket.Bucket, floors Floors) error {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(deletesAtOnce)
	for id, floor := range floors {
		if floor == c.done[id] {
			continue
		}
		for name, err := range bucket.Names(ctx, b, partitionPrefix(id), "") {
			if err != nil {
				return fmt.Errorf("%w: %w", storetype.ErrRemote, errors.Join(all.Wait(), err))
			}
			of, end, ok := parseName(name)
			if ok = ok && of == id; ok && end > floor {
				break
			}
			if ok {
				all.Go(func() error { return remove(ctx, b, name) })
			}
		}
	}
	if err := all.Wait(); err != nil {
		return fmt.Errorf("%w: %w", storetype.ErrRemote, err)
	}
	if c.done == nil {
		c.done = make(Floors)
	}
	maps.Copy(c.done, floors)
	return nil
}
