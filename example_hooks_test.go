package leat_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/leatlog/leat"
)

// keepOpen runs a program on a Log, and opens the Log again whenever its storage has failed. Open then salvages damaged files.
// run must return when its context ends.
func keepOpen(ctx context.Context, cfg leat.Config, run func(context.Context, *leat.Log) error) error {
	for {
		running, stop := context.WithCancelCause(ctx)
		cfg.Hooks.StorageFailed = stop
		log, err := leat.Open(ctx, cfg)
		if err == nil {
			err = errors.Join(run(running, log), log.Close(), context.Cause(running))
		}
		if stop(nil); !errors.Is(err, leat.ErrStorageFailed) || ctx.Err() != nil {
			return err
		}
		time.Sleep(time.Second)
	}
}

// A program that embeds a Log reopens it after ErrStorageFailed.
func ExampleHooks() {
	dir, err := os.MkdirTemp("", "leat")
	must(err)
	defer os.RemoveAll(dir)

	must(keepOpen(context.Background(), leat.Config{Dir: dir}, func(ctx context.Context, log *leat.Log) error {
		_, err := log.CreateTopic(ctx, "orders", leat.TopicConfig{})
		fmt.Println("running")
		return err
	}))
	// Output: running
}
