package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/leatlog/leat"
)

// demonstrate deletes a topic by mistake, recovers it from a checkpoint, and checks its records.
func demonstrate(ctx context.Context, out io.Writer) error {
	root, err := os.MkdirTemp("", "leat-recovertopic")
	if err != nil {
		return err
	}
	defer os.RemoveAll(root)
	data, restored := filepath.Join(root, "data"), filepath.Join(root, "restored")
	log, err := leat.Open(ctx, leat.Config{Dir: data, Socket: leat.UnixSocket()})
	if err != nil {
		return err
	}
	defer log.Close()

	if _, err := log.CreateTopic(ctx, "orders", leat.TopicConfig{}); err != nil {
		return err
	}
	want := []string{"lamp", "desk", "sofa"}
	var orders []leat.Record
	for _, item := range want {
		orders = append(orders, leat.Record{Value: []byte(item)})
	}
	if _, err := write(ctx, log, "orders", leat.KeyPartitioner, each(orders), nil); err != nil {
		return err
	}
	if err := log.Checkpoint(ctx, restored); err != nil {
		return err
	}
	if err := log.DeleteTopic(ctx, "orders"); err != nil {
		return err
	}

	if err := run(ctx, []string{"-topic", "orders", "-from", restored, "-dir", data}, out); err != nil {
		return err
	}
	var got []string
	for r, err := range read(ctx, log, "orders") {
		if err != nil {
			return err
		}
		got = append(got, string(r.Value))
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("the recovered topic has %q, but the deleted one had %q", got, want)
	}
	return nil
}
