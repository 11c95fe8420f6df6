package leattest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat"
)

// rot damages what two of the nodes have, each another record of a partition, while clients use it. Both get
// replicas that are whole, by themselves, and no reader notices.
func (r *torture) rot() {
	if r.apart != 1 || r.rotten {
		return // where batches are among what a node cannot do without, damage does; and it is once in a while
	}
	r.rotten = true
	a, b := r.others(r.one())
	p := r.rng.Int32N(r.partitions.Load())
	var rs []leat.Record
	r.eventually("there are records to damage", func(ctx context.Context, _ *leat.Log) (err error) {
		rs, _, err = readToEndOf(ctx, r.c.Node(a), leat.TopicPartition{Topic: tortureTopic, Partition: p})
		// Those of Kafka's client may be compressed, and are not found on a disk then.
		rs = slices.DeleteFunc(rs, func(rec leat.Record) bool { return bytes.HasPrefix(rec.Value, []byte("kafka")) })
		if err == nil && len(rs) < 10 {
			err = fmt.Errorf("partition %d has %d", p, len(rs))
		}
		return err // also that of a reader whose next record is trimmed
	})
	damaged := make(map[int]leat.Offset)
	for i, id := range []int{a, b} {
		r.c.Restart(id) // what is in memory shows no damage
		rec := rs[len(rs)*(i+2)/4]
		damaged[id] = rec.Offset
		files, err := r.c.node(id).disk.Rot(clusterDir, rec.Value)
		r.fault("node %d has another bit in %s, offset %d of partition %d, in %q", id, rec.Value, rec.Offset, p, files)
		if err != nil || len(files) == 0 {
			r.t.Errorf("node %d: damage to %q: %v", id, rec.Value, err)
		}
	}
	r.eventually("both replicas are replaced", func(ctx context.Context, l *leat.Log) error {
		for id, at := range damaged {
			if _, _, err := readToEndOf(ctx, r.c.Node(id), leat.TopicPartition{Topic: tortureTopic, Partition: p}); err != nil {
				return fmt.Errorf("reading by node %d: %w", id, err)
			}
			info, err := info(ctx, r.c.Node(id), partition(p))
			if err != nil {
				return fmt.Errorf("node %d: %w", id, err)
			}
			r.mu.Lock()
			replaced := slices.Contains(r.replaced, uint64(id))
			r.mu.Unlock()
			if !replaced && info.LogStart <= at { // else the record may have been removed before it was read
				return fmt.Errorf("of node %d no replica was replaced", id)
			}
		}
		info, err := l.ClusterInfo(ctx)
		return errors.Join(err, isSettled(info))
	})
}
