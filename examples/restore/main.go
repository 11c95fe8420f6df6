// Restore loses its machine again and again, and continues from a bucket each time.
//
//	go run ./examples/restore
//
// The program runs itself as a subprocess, which appends numbered orders, confirms some of them
// with Log.WaitBackup, and kills itself. Its directory is then deleted. The next subprocess opens
// an empty directory, which restores the Log. The program exits with status 1 if a confirmed order
// is missing. Orders after the last confirmation may be lost, but only from the end.
//
// The bucket is a directory here. In production it is on another machine; see package leats3.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"time"

	"github.com/leatlog/leat"
)

const (
	topic    = "orders"
	machines = 4
	// Each machine writes this many orders before WaitBackup, and after it.
	confirmedOrders, unconfirmedOrders = 100, 20
)

func main() {
	root := flag.String("machine", "", "run as a machine in this `directory` (internal use)")
	flag.Parse()
	err := error(nil)
	if *root != "" {
		err = machine(context.Background(), *root)
	} else {
		err = run(context.Background())
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "restore:", err)
		os.Exit(1)
	}
}

// run starts one machine after another, and checks that each has restored the confirmed orders.
func run(ctx context.Context) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	root, err := os.MkdirTemp("", "leat-restore")
	if err != nil {
		return err
	}
	defer os.RemoveAll(root)
	if err := os.Mkdir(filepath.Join(root, "bucket"), 0o700); err != nil {
		return err
	}
	for n, due := 1, 0; n <= machines; n++ {
		cmd := exec.CommandContext(ctx, program, "-machine", root)
		cmd.Stderr = os.Stderr
		out, killed := cmd.Output()
		var restored, confirmed int
		if _, err := fmt.Sscan(string(out), &restored, &confirmed); err != nil {
			return fmt.Errorf("machine %d: %w", n, errors.Join(killed, err))
		}
		if restored < due {
			return fmt.Errorf("machine %d restored %d orders, but %d were confirmed", n, restored, due)
		}
		fmt.Printf("restore: machine %d restored %d orders, confirmed %d, and was lost\n", n, restored, confirmed)
		if err := os.RemoveAll(filepath.Join(root, "log")); err != nil {
			return err
		}
		due = confirmed
	}
	return nil
}

// machine continues the orders, prints how many it has restored and confirmed, and kills its process.
func machine(ctx context.Context, root string) error {
	log, err := leat.Open(ctx, leat.Config{
		Dir: filepath.Join(root, "log"),
		Remote: &leat.RemoteConfig{
			Bucket:   leat.DirBucket(filepath.Join(root, "bucket")),
			Name:     "shop",                 // a machine replaces only a lost machine of the same name
			Interval: 100 * time.Millisecond, // and waits three Intervals to see that it is silent
		},
	})
	if err != nil {
		return err
	}
	defer log.Close()
	restored, err := count(ctx, log)
	if err != nil {
		return err
	}
	confirmed := restored + confirmedOrders
	if err := write(ctx, log, restored, confirmed); err != nil {
		return err
	}
	if err := log.WaitBackup(ctx); err != nil {
		return err
	}
	if err := write(ctx, log, confirmed, confirmed+unconfirmedOrders); err != nil {
		return err
	}
	fmt.Println(restored, confirmed)
	self, err := os.FindProcess(os.Getpid())
	if err != nil {
		return err
	}
	return self.Kill()
}

// write appends the orders in [from, to).
func write(ctx context.Context, log *leat.Log, from, to int) error {
	return log.Update(ctx, func(tx *leat.Tx) (err error) {
		for n := from; n < to && err == nil; n++ {
			err = tx.Produce(leat.Record{Topic: topic, Value: []byte(strconv.Itoa(n))})
		}
		return err
	})
}

// count returns the number of orders, and checks that they have no gap.
func count(ctx context.Context, log *leat.Log) (n int, err error) {
	if _, err := log.CreateTopic(ctx, topic, leat.TopicConfig{Partitions: 1}); !errors.Is(err, leat.ErrTopicExists) {
		return 0, err
	}
	c, err := log.NewConsumer(leat.Assign(topic))
	if err != nil {
		return 0, err
	}
	defer c.Close()
	for r, err := range c.RecordsToEnd(ctx) {
		if err != nil {
			return 0, err
		}
		if string(r.Value) != strconv.Itoa(n) {
			return 0, fmt.Errorf("order %s is in the place of order %d", r.Value, n)
		}
		n++
	}
	return n, nil
}
