package torture

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/sim/plaintext"
	"github.com/leatlog/leat/internal/sim/simcluster"
	"github.com/leatlog/leat/internal/store/cryptfs"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/vlog"
	"github.com/leatlog/leat/internal/test/testenv"
)

// replaceAfter is how long a node may be down before its replicas are rebuilt on other nodes.
const replaceAfter = 3 * simcluster.SessionTimeout

// rot corrupts a different record of one partition on each of two nodes, under load. Both nodes
// rebuild their replicas automatically, even though one loses power meanwhile, and no consumer
// notices.
func (r *torture) rot() {
	if r.valueLogBytes != 1 || r.rotten {
		return // only when all batches are in the value log (the damage fault covers the rest), and only once
	}
	r.rotten = true
	a, b := r.others(r.randomNode())
	p := r.rng.Int32N(r.partitions.Load())
	var rs []leat.Record
	r.eventually("there are records to corrupt", func(ctx context.Context, _ *leat.Log) (err error) {
		rs, _, err = readToEndOf(ctx, r.c.Node(a), leat.TopicPartition{Topic: tortureTopic, Partition: p})
		// The Kafka client's records may be compressed, and then cannot be found on disk.
		rs = slices.DeleteFunc(rs, func(rec leat.Record) bool { return bytes.HasPrefix(rec.Value, []byte("kafka")) })
		if err == nil && len(rs) < 10 {
			err = fmt.Errorf("partition %d has %d", p, len(rs))
		}
		return err // including the error of a consumer whose next record was trimmed
	})
	for _, id := range []int{a, b} {
		r.c.Restart(id) // drop the intact copies in memory
	}
	for i, id := range []int{a, b} {
		rec := rs[len(rs)*(i+2)/4]
		files, inPebble := r.rotValue(id, rec.Value)
		r.fault("node %d has a flipped bit in %s, offset %d of partition %d, in %q", id, rec.Value, rec.Offset, p, files)
		if has, err := info(r.ctx, r.c.Node(id), partition(p)); len(files) == 0 && !inPebble && !r.isTiered(rec.Value) && err == nil && has.LogStart <= rec.Offset && rec.Offset < has.HighWatermark {
			r.t.Errorf("no file of node %d has %q", id, rec.Value)
		}
	}
	wait := r.disturb(r.powerFailure(a, 500))
	r.awaitRepaired(p, a, b)
	wait()
}

// rotValue flips a bit of value in each value log file of a node that has it, and returns those files. It reports whether
// one of Pebble's files has the value, and spares those: a node stops for their damage until it is reopened.
// The damage fault and package damage cover that.
func (r *torture) rotValue(id int, value []byte) (rotten []string, inPebble bool) {
	disk := r.c.Disk(id)
	view, err := db.Unseal(disk.FS(), simcluster.Dir, testenv.Keys())
	if err != nil {
		r.t.Fatal(err)
	}
	for _, inLog := range []bool{true, false} { // the log first, because data only moves from there to other files
		files, err := disk.Files(simcluster.Dir, "")
		if err != nil {
			r.t.Fatal(err)
		}
		for _, name := range files {
			if strings.HasSuffix(name, ".log") != inLog {
				continue
			}
			at, err := indexInFile(view, name, value)
			switch {
			case at < 0:
			case !strings.HasSuffix(name, vlog.Suffix):
				inPebble = true
			default:
				err = disk.FlipAt(name, cryptfs.StoredSize(view, int64(at)))
				rotten = append(rotten, name)
			}
			if err != nil && !errors.Is(err, fs.ErrNotExist) { // the node removes files concurrently
				r.t.Fatal(err)
			}
		}
	}
	return rotten, inPebble
}

func indexInFile(fsys db.FS, name string, value []byte) (int, error) {
	f, err := fsys.Open(name)
	if err != nil {
		return -1, err
	}
	data, err := io.ReadAll(f)
	return plaintext.Locate(data, value), errors.Join(err, f.Close())
}

// awaitRepaired reads a partition through the given nodes until all their data matches its
// checksums and no rebuild is pending. Another fault during a rebuild could lose the quorum.
func (r *torture) awaitRepaired(p int32, nodes ...int) {
	r.eventually("corrupt replicas are replaced", func(ctx context.Context, l *leat.Log) error {
		var errs []error
		for _, id := range nodes {
			node := r.c.Node(id)
			if node == nil {
				return fmt.Errorf("node %d is down", id)
			}
			_, _, err := readToEndOf(ctx, node, leat.TopicPartition{Topic: tortureTopic, Partition: p})
			if errors.Is(err, leat.ErrCorrupt) && !r.c.Killed(node) {
				r.t.Errorf("invariant 18: a reader on node %d cannot read records that are intact on other nodes: %v", id, err)
			}
			_, damage := r.applied(ctx, id)
			// A replica is rebuilt even if its corrupt record has been deleted since it was found.
			known, knownErr := r.inside(id).DamagedShards()
			info, infoErr := node.ClusterInfo(ctx)
			errs = append(errs, err, damage, knownErr, infoErr, isSettled(info))
			errs = slices.AppendSeq(errs, maps.Values(known))
		}
		return errors.Join(errs...)
	})
}

// applied reads all data in a node's partition replicas, then returns their applied indexes.
func (r *torture) applied(ctx context.Context, id int) (map[base.ShardID]base.RaftIndex, error) {
	node := r.c.Node(id)
	if node == nil {
		return nil, fmt.Errorf("node %d is down", id)
	}
	info, err := node.ClusterInfo(ctx)
	all := make(map[base.ShardID]base.RaftIndex)
	for _, s := range info.Shards {
		if shard := base.ShardID(s.ID); s.Kind != "metadata" && err == nil {
			_, all[shard], err = r.inside(id).ShardHash(shard)
		}
	}
	return all, err
}

// flapAndDie makes one of four nodes flap for a total of more than replaceAfter, which must not
// trigger a rebuild. The node then stays down, and its replicas are rebuilt on the other nodes
// automatically.
func (r *torture) flapAndDie() {
	id := r.randomNode()
	other, _ := r.others(id)
	r.startClientsOf(r.addNode())
	r.awaitNode(other, id, "is active", isActive)
	r.mu.Lock()
	delete(r.dead, id)
	r.mu.Unlock()
	var longest time.Duration
	for i := range int(replaceAfter / simcluster.SessionTimeout) {
		r.fault("node %d is unreachable until it is fenced", id)
		left := time.Now()
		if i%2 == 0 {
			r.c.Kill(id)
			r.awaitNode(other, id, "is fenced", isFenced)
			r.c.Start(id)
		} else {
			r.c.Isolate(id)
			r.awaitNode(other, id, "is fenced", isFenced)
			r.c.Rejoin(id)
		}
		r.awaitNode(other, id, "is active", isActive)
		longest = max(longest, time.Since(left))
	}
	r.mu.Lock()
	if r.dead[id] && longest < replaceAfter-simcluster.SessionTimeout { // a slow machine may have kept the node down for longer
		r.t.Errorf("the replicas of node %d are rebuilt, though it was away for %v at most", id, longest)
	}
	r.mu.Unlock()
	r.fault("node %d stays down", id)
	r.c.Kill(id)
	r.pause(replaceAfter)
	wait := r.disturb(r.disturbance(other))
	r.awaitNode(other, id, "has no replicas left", func(n leat.NodeInfo) bool { return n.Replicas == 0 })
	wait()
	if r.rng.IntN(2) == 0 {
		r.c.Start(id)
		id = r.randomNode()
	}
	r.remove(id, r.disturbance(id))
}

func isActive(n leat.NodeInfo) bool { return n.State == "active" }
func isFenced(n leat.NodeInfo) bool { return n.State == "fenced" }

// awaitNode waits until node by reports a NodeInfo for node id that satisfies the predicate.
func (r *torture) awaitNode(by, id int, what string, is func(leat.NodeInfo) bool) {
	r.eventually(fmt.Sprintf("node %d %s", id, what), func(ctx context.Context, _ *leat.Log) error {
		info, err := r.c.Node(by).ClusterInfo(ctx)
		if err == nil && !slices.ContainsFunc(info.Nodes, func(n leat.NodeInfo) bool { return n.ID == uint64(id) && is(n) }) {
			err = fmt.Errorf("node %d knows %+v", by, info)
		}
		return err
	})
}
