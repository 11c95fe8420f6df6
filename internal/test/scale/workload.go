//go:build unix

package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"syscall"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/base/openfiles"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/tuning"
	"github.com/leatlog/leat/internal/store/vlog"
)

// workload appends batches to all partitions in turn. Its numbers are those of the modeled store.
type workload struct {
	name          string
	batchBytes    int
	commitBatches int
	partitions    int
	sizes         [2]int64 // bytes of batches at which the store is measured
	shrink        tuning.Shrink
	paced         bool
}

func (w *workload) share() int64  { return max(w.shrink.Share, 1) }
func (w *workload) values() int64 { return max(w.shrink.Values, 1) }
func (w *workload) real() bool    { return w.shrink == tuning.Shrink{} }

// batches returns how many batches stand for that many bytes.
func (w *workload) batches(size int64) int64 {
	return size / int64(w.batchBytes) / w.share() / max(w.shrink.Tables, 1)
}

// result describes the modeled store at one size: counts, heap and times of startup are multiplied by the share.
type result struct {
	size                         int64
	files, references, openFiles int64
	heapBytes                    int64
	open, load                   cost
	// written and disk are per byte of batches.
	written [purposes]float64
	disk    float64
	// These are per batch.
	produce, consume, consumeAgain cost
}

// cost is elapsed time and the CPU time of the process, in seconds.
type cost struct{ wall, cpu float64 }

// measure returns the cost of f, multiplied by factor.
func measure(factor float64, f func() error) (cost, error) {
	var before, after syscall.Rusage
	began := time.Now()
	err := errors.Join(syscall.Getrusage(syscall.RUSAGE_SELF, &before), f(), syscall.Getrusage(syscall.RUSAGE_SELF, &after))
	cpu := time.Duration(after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano())
	return cost{factor * time.Since(began).Seconds(), factor * cpu.Seconds()}, err
}

// runner is a workload in progress.
type runner struct {
	*workload
	dir      string
	meter    *meter
	value    []byte        // of the only record in each batch
	random   *rand.ChaCha8 // fills each value, because data that does not compress needs the most files
	appended int64         // batches

	store  *store.Store // nil while closed
	loaded []*store.Partition
}

func (w *workload) run(parent string) (results [2]result, err error) {
	r := &runner{workload: w, random: rand.NewChaCha8([32]byte{}), meter: &meter{FS: db.Disk(), durable: w.real()}}
	r.value, err = valueFor(w.batchBytes / int(w.values()))
	if err != nil {
		return results, err
	}
	r.dir, err = os.MkdirTemp(parent, "leat-scale-")
	if err != nil {
		return results, err
	}
	defer func() { err = errors.Join(err, r.close(), os.RemoveAll(r.dir)) }()
	for i, size := range w.sizes {
		results[i], err = r.growTo(size)
		if err != nil {
			return results, err
		}
	}
	return results, nil
}

// growTo fills the store and measures it. Rates are taken over as many bytes as the first size.
func (r *runner) growTo(size int64) (res result, err error) {
	total, window, share := r.batches(size), r.batches(r.sizes[0]), float64(r.share())
	timed := func(c *cost, factor float64, f func() error) func() error {
		return func() (err error) { *c, err = measure(factor, f); return err }
	}
	open := func() error { return r.open((32 << 20) / r.share()) }
	settle := func() error { return r.store.Settle() }
	consume := func() error { return r.consume(window) }
	res.size = size
	for _, step := range []func() error{
		open, r.load,
		func() error { return r.produce(total - window) },
		timed(&res.produce, 1/float64(window), func() error { return r.produce(total) }),
		settle, r.close,
		func() error { debug.FreeOSMemory(); return nil }, // as in a new process
		timed(&res.open, share, open), settle, timed(&res.load, share, r.load),
		timed(&res.consume, 1/float64(window), consume), timed(&res.consumeAgain, 1/float64(window), consume),
		r.close,
		func() error { return r.measureMemory(&res) },
		func() error { return r.measureFiles(&res) },
	} {
		if err := step(); err != nil {
			return res, err
		}
	}
	return res, nil
}

func (r *runner) open(cacheBytes int64) (err error) {
	r.store, err = store.Open(db.Options{Dir: r.dir, FS: r.meter, Shrink: r.shrink, CacheBytes: cacheBytes, TailCacheBytes: cacheBytes})
	return err
}

func (r *runner) close() error {
	s := r.store
	r.store, r.loaded = nil, nil
	if s == nil {
		return nil
	}
	return s.Close()
}

func (r *runner) load() error {
	for id := range (int64(r.partitions) + r.share() - 1) / r.share() {
		p, err := r.store.Partition(base.PartitionID(id + 1))
		if err != nil {
			return err
		}
		r.loaded = append(r.loaded, p)
	}
	return nil
}

// commitsPerReclaim stands for the interval of a Log's retention checks, which free the garbage of merges.
const commitsPerReclaim = 256

// produce appends until the store has that many batches.
func (r *runner) produce(total int64) error {
	if !r.real() {
		// The heap is as small as the units, and would be collected many times per memtable.
		defer debug.SetGCPercent(debug.SetGCPercent(2000))
	}
	for commits := 1; r.appended < total; commits++ {
		// Timestamps advance as at 2,000 batches/s. Equal ones would make the index compress too well.
		timestamp := firstTimestamp + r.appended*r.share()/2
		var commit []*storetype.Append
		for ; len(commit) < r.commitBatches && r.appended < total; r.appended++ {
			_, _ = r.random.Read(r.value) // never fails
			batch, err := batchOf(r.value, timestamp)
			if err != nil {
				return err
			}
			header, err := recordbatch.ParseHeader(batch)
			if err != nil {
				return err
			}
			p := r.loaded[r.appended%int64(len(r.loaded))]
			commit = append(commit, &storetype.Append{Partition: p, Batch: batch, Header: header})
		}
		err := r.store.Append(commit, storetype.AppendHooks{})
		for _, a := range commit {
			err = errors.Join(err, a.Err)
		}
		if err == nil && r.paced && commits%4 == 0 { // more than once per memtable
			err = r.store.Settle()
		}
		if err == nil && commits%commitsPerReclaim == 0 {
			err = r.store.Reclaim(context.Background())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// consume reads about that many batches, from the middle of each partition.
func (r *runner) consume(batches int64) error {
	each := base.Offset(batches / int64(len(r.loaded)))
	if each == 0 {
		return errors.New("the first size has fewer batches than partitions")
	}
	var f storetype.Fetch
	for _, p := range r.loaded {
		from := (p.HighWatermark() - each) / 2
		for at, end := from, from+each; at < end; at += base.Offset(len(f.Batches)) {
			if err := p.Read(&f, at, min(1<<20, int(end-at)*r.batchBytes/int(r.values()))); err != nil {
				return err
			}
			if len(f.Batches) == 0 {
				return fmt.Errorf("no batch at offset %d of %d", at, p.HighWatermark())
			}
		}
	}
	return nil
}

// measureMemory opens the store almost without a block cache, which is on the Go heap in some builds.
func (r *runner) measureMemory(res *result) error {
	before := heapBytes()
	if err := r.open(64 << 10); err != nil {
		return err
	}
	if err := r.store.Settle(); err != nil {
		return err
	}
	res.heapBytes = (heapBytes() - before) * r.share()
	res.references = r.store.Metrics().BlobReferences * r.share()
	return r.close()
}

func (r *runner) measureFiles(res *result) error {
	stored := float64(r.appended) * float64(r.batchBytes)
	for i := range res.written {
		res.written[i] = float64(r.meter.written[i].Load()) / stored
	}
	res.written[toValueLog] *= float64(r.values())
	// Only the cache of open files is divided by the share.
	peak := r.meter.count(0)
	res.openFiles = peak + (r.share()-1)*min(peak, int64(openfiles.Tables())/r.share())
	return filepath.WalkDir(r.dir, func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		switch filepath.Ext(name) {
		case vlog.Suffix:
			res.disk += float64(info.Size()*r.values()) / stored
		case ".sst", ".blob":
			res.disk += float64(info.Size()) / stored
		default:
			return nil
		}
		res.files += r.share()
		return nil
	})
}

func heapBytes() int64 {
	runtime.GC()
	runtime.GC() // empties the pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// firstTimestamp is the time of the first batch, in ms. Any recent time has the same encoded size.
const firstTimestamp = 1_800_000_000_000

// valueFor returns the largest value whose batch has at most size bytes.
func valueFor(size int) ([]byte, error) {
	for value := make([]byte, size); ; value = value[1:] {
		if batch, err := batchOf(value, firstTimestamp); err != nil || len(batch) <= size {
			return value, err
		}
	}
}

// batchOf returns a batch of one record.
func batchOf(value []byte, ms int64) ([]byte, error) {
	var b recordbatch.Builder
	b.Reset(nil)
	if err := b.Append(ms, nil, value, nil); err != nil {
		return nil, err
	}
	return b.Finish(recordbatch.FinishOptions{ProducerID: -1, ProducerEpoch: -1, BaseSequence: -1})
}
