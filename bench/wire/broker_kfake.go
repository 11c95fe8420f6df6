package main

import (
	"context"
	"fmt"
	"strconv"

	fake "github.com/twmb/franz-go/pkg/kfake"
)

// serveKfake is the subcommand that runs this program as a kfake broker. It takes a port and, for
// persistent storage, a directory.
const serveKfake = "serve-kfake"

// kfake is franz-go's fake Kafka broker, either in memory or with an fsync per batch.
func kfake(fsync bool) system {
	s := system{name: "kfake"}
	if fsync {
		s.name = "kfake-fsync"
	}
	s.command = func(w *workspace, cfg nodeConfig) []string {
		args := []string{w.self, serveKfake, strconv.Itoa(cfg.port)}
		if fsync {
			args = append(args, cfg.dir)
		}
		return args
	}
	return s
}

// runKfake serves until ctx is done. args are the port and an optional directory.
func runKfake(ctx context.Context, args []string) error {
	if len(args) < 1 || len(args) > 2 {
		return fmt.Errorf("%s takes a port and an optional directory", serveKfake)
	}
	port, err := strconv.Atoi(args[0])
	if err != nil {
		return err
	}
	opts := []fake.Opt{fake.NumBrokers(1), fake.Ports(port)}
	if len(args) == 2 {
		opts = append(opts, fake.DataDir(args[1]), fake.SyncWrites())
	}
	c, err := fake.NewCluster(opts...)
	if err != nil {
		return err
	}
	<-ctx.Done()
	c.Close()
	return nil
}
