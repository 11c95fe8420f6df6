// Command platform runs leat's main features on the real file system and sockets of the platform that it is built
// for. It is one small program, so that it is quick under an emulator; see tools/platforms.sh.
//
// The scenarios cover restarts, backups, a Kafka client, queues, tables, a full disk, and the rebuild of a replica.
package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"time"

	"github.com/leatlog/leat"
)

// timeout only catches a scenario that hangs.
const timeout = 10 * time.Minute

func main() {
	only := flag.String("only", "", "run the scenarios whose names contain this `text`")
	small := flag.String("small", "", "a `directory` on an empty volume of about 64 MiB, which is filled")
	flag.Parse()
	status := 0
	for _, s := range []struct {
		name string
		run  func(ctx context.Context, dir string)
	}{
		{"restart", restart},
		{"in-memory", inMemory},
		{"kafka", kafkaClient},
		{"queue-and-table", queueAndTable},
		{"backup", backup},
		{"foreign-reader", foreignReader},
		{"full-disk", func(ctx context.Context, _ string) { fullDisk(ctx, *small) }},
		{"replica-rebuild", replicaRebuild},
	} {
		name, began := runtime.GOOS+"/"+runtime.GOARCH+" "+s.name, time.Now()
		if !strings.Contains(s.name, *only) || s.name == "replica-rebuild" && strconv.IntSize == 32 {
			continue
		}
		if s.name == "full-disk" && *small == "" {
			fmt.Printf("--- SKIP: %s: needs -small\n", name)
		} else if err := run(s.run); err != nil {
			fmt.Printf("--- FAIL: %s: %v\n", name, err)
			status = 1
		} else {
			fmt.Printf("--- PASS: %s (%.1fs)\n", name, time.Since(began).Seconds())
		}
	}
	os.Exit(status)
}

// run runs a scenario, which panics on failure. On Windows, removing its directory also shows that no file is left open.
func run(scenario func(ctx context.Context, dir string)) error {
	dir, err := os.MkdirTemp("", "leat-platform")
	if err != nil {
		return err
	}
	func() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		defer cancel()
		defer func() {
			if r := recover(); r != nil {
				err = fmt.Errorf("%v\n%s", r, debug.Stack())
			}
		}()
		scenario(ctx, dir)
	}()
	return errors.Join(err, os.RemoveAll(dir))
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

func expect(ok bool, format string, args ...any) {
	if !ok {
		panic(fmt.Sprintf(format, args...))
	}
}

// eventually calls try until it succeeds.
func eventually(ctx context.Context, try func() error) {
	for err := try(); err != nil; err = try() {
		expect(ctx.Err() == nil, "timed out: %v", err)
		time.Sleep(200 * time.Millisecond)
	}
}

// awaitRemoval waits until a path no longer exists.
func awaitRemoval(ctx context.Context, path string) {
	eventually(ctx, func() error {
		if _, err := os.Stat(path); !errors.Is(err, os.ErrNotExist) {
			return errors.Join(fmt.Errorf("%s was not removed", path), err)
		}
		return nil
	})
}

func config(dir string) leat.Config {
	return leat.Config{Dir: dir, AutoCreateTopics: true, MemTableBytes: 1 << 20,
		Logger: slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelWarn}))}
}

const topic = "events"

// value returns the incompressible record at an offset. Every tenth is large enough for the value log, and the mean
// size is 76 kB.
func value(at int) []byte {
	var seed [32]byte
	binary.BigEndian.PutUint64(seed[:], uint64(at))
	b := make([]byte, 18_000, 600_000)
	if at%10 == 0 {
		b = b[:cap(b)]
	}
	must(rand.NewChaCha8(seed).Read(b))
	return b
}

// produce appends the records in [from, to).
func produce(ctx context.Context, l *leat.Log, from, to int) (err error) {
	p := must(l.NewProducer())
	for at := from; at < to && err == nil; at++ {
		_, err = p.ProduceSync(ctx, leat.Record{Topic: topic, Value: value(at)})
	}
	return errors.Join(err, p.Close())
}

// verify checks that the topic has exactly the records in [0, end).
func verify(ctx context.Context, l *leat.Log, end int) {
	c, n := must(l.NewConsumer(leat.Assign(topic))), 0
	for r, err := range c.RecordsToEnd(ctx) {
		check(err)
		expect(bytes.Equal(r.Value, value(n)), "record %d differs", n)
		n++
	}
	check(c.Close())
	expect(n == end, "read %d records, want %d", n, end)
}

func verifyDir(ctx context.Context, dir string, end int) {
	l := must(leat.Open(ctx, config(dir)))
	verify(ctx, l, end)
	check(l.Close())
}
