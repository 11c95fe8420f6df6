// Package load has the workloads of the footprint programs. It imports no system, so each program links only its own.
package load

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"time"
)

// Partitions is the number of partitions, or of streams, in the cluster.
const Partitions = 6

// Options select the features of a Log.
type Options struct {
	Dir       string
	Budget    int64  // 0 for the defaults
	Bucket    string // a directory for the continuous backup, if any
	Compacted bool
	Queue     bool
}

// Records describes what to produce.
type Records struct {
	Count, Bytes int
	Keys         int  // distinct ones; 0 for none
	Sync         bool // wait for each acknowledgement
	Delayed      bool // jobs that are due in a day
}

// Value returns the incompressible value of record i.
func (r Records) Value(i int) []byte { return random[i*r.Bytes%(len(random)-r.Bytes):][:r.Bytes] }

var random = func() []byte {
	b := make([]byte, 256<<10)
	for i := range b {
		b[i] = byte(rand.Uint32())
	}
	return b
}()

// Log is an open directory with one partition.
type Log interface {
	// Produce returns once the records are acknowledged, compacted and backed up, as far as the Options ask for it.
	Produce(ctx context.Context, r Records) error
	// Consume reads the first n records.
	Consume(ctx context.Context, n int) error
	// Work finishes n jobs.
	Work(ctx context.Context, n int) error
	Close() error
}

// System is leat or its peer.
type System struct {
	Open func(ctx context.Context, o Options) (Log, error)
	// Cluster starts a node in each directory, with two addresses each, and replicates Partitions on all of them.
	// The nodes run until the process exits.
	Cluster func(ctx context.Context, dirs, addrs []string) error
}

// Main runs the workload that the command line names, and prints its results.
func Main(s System) {
	var o Options
	flag.StringVar(&o.Dir, "dir", "", "data `directory`")
	flag.Int64Var(&o.Budget, "budget", 0, "memory budget in `bytes`")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Minute)
	defer cancel()
	if err := s.run(ctx, flag.Arg(0), o); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func (s System) run(ctx context.Context, load string, o Options) error {
	large, small := Records{Count: 500_000, Bytes: 1 << 10}, Records{Count: 1_000_000, Bytes: 200}
	switch load {
	case "backup":
		o.Dir, o.Bucket = filepath.Join(o.Dir, "log"), filepath.Join(o.Dir, "bucket")
		if err := os.MkdirAll(o.Bucket, 0o700); err != nil {
			return err
		}
		fallthrough
	case "produce":
		return s.peak(ctx, o, large.Count, func(l Log) error { return l.Produce(ctx, large) })
	case "consume":
		return s.peak(ctx, o, large.Count, func(l Log) error { return l.Consume(ctx, large.Count) })
	case "compact":
		o.Compacted, small.Keys = true, small.Count/2
		return s.peak(ctx, o, small.Count, func(l Log) error { return l.Produce(ctx, small) })
	case "queue":
		o.Queue = true
		return s.peak(ctx, o, small.Count, func(l Log) error { return errors.Join(l.Produce(ctx, small), l.Work(ctx, small.Count)) })
	case "delayed": // the queue copies each of them to reach the last job
		o.Queue, small.Delayed = true, true
		return s.peak(ctx, o, small.Count, func(l Log) error {
			return errors.Join(l.Produce(ctx, small), l.Produce(ctx, Records{Count: 1, Bytes: 1}), l.Work(ctx, 1))
		})
	case "hundred":
		return s.hundred(ctx, o.Dir, Records{Count: 5_000, Bytes: 1_000})
	case "hundred-sync":
		return s.hundred(ctx, o.Dir, Records{Count: 1_000, Bytes: 5_000, Sync: true})
	case "empty":
		return s.empty(ctx, o)
	case "cluster":
		return s.cluster(ctx, o.Dir)
	}
	return fmt.Errorf("unknown workload %q", load)
}

// peak reports the rate of fn, which handles n records, and the peak memory of the process.
func (s System) peak(ctx context.Context, o Options, n int, fn func(Log) error) error {
	l, err := s.Open(ctx, o)
	if err != nil {
		return err
	}
	began := time.Now()
	err = fn(l)
	rate := float64(n) / time.Since(began).Seconds()
	if err := errors.Join(err, l.Close()); err != nil {
		return err
	}
	mb, err := statusMB("VmHWM")
	fmt.Printf("%.0f records/s %.1f peak-RSS-MB\n", rate, mb)
	return err
}

// hundred reports the memory of 100 Logs that have been idle for a minute.
func (s System) hundred(ctx context.Context, dir string, r Records) (err error) {
	for i := range 100 {
		l, openErr := s.Open(ctx, Options{Dir: filepath.Join(dir, fmt.Sprint(i))})
		if openErr != nil {
			return openErr
		}
		defer func() { err = errors.Join(err, l.Close()) }()
		if err := errors.Join(l.Produce(ctx, r), l.Consume(ctx, r.Count)); err != nil {
			return err
		}
	}
	time.Sleep(time.Minute)
	mb, err := statusMB("VmRSS")
	fmt.Printf("%.0f RSS-MB\n", mb)
	return err
}

// empty reports the disk space of an open Log with a few records, after a restart.
func (s System) empty(ctx context.Context, o Options) error {
	var data, reserve int64
	for range 2 {
		l, err := s.Open(ctx, o)
		if err != nil {
			return err
		}
		if err = l.Produce(ctx, Records{Count: 10, Bytes: 100, Sync: true}); err == nil {
			data, reserve, err = diskBytes(o.Dir)
		}
		if err := errors.Join(err, l.Close()); err != nil {
			return err
		}
	}
	fmt.Printf("%.2f disk-MB %.2f reserve-MB\n", float64(data)/1e6, float64(reserve)/1e6)
	return nil
}

// cluster reports the CPU time of three idle nodes.
func (s System) cluster(ctx context.Context, dir string) error {
	const nodes, settle, period = 3, 15 * time.Second, 30 * time.Second
	var dirs, addrs []string
	var listeners []net.Listener
	for i := range 2 * nodes {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return err
		}
		listeners, addrs, dirs = append(listeners, ln), append(addrs, ln.Addr().String()), append(dirs, filepath.Join(dir, fmt.Sprint(i)))
	}
	for _, ln := range listeners {
		if err := ln.Close(); err != nil {
			return err
		}
	}
	if err := s.Cluster(ctx, dirs[:nodes], addrs); err != nil {
		return err
	}
	time.Sleep(settle)
	before, err := cpuTime()
	if err != nil {
		return err
	}
	time.Sleep(period)
	after, err := cpuTime()
	fmt.Printf("%.2f core-%%\n", 100*(after-before).Seconds()/period.Seconds())
	return err
}
