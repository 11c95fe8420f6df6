// Updater is a cluster node for tools/upgrade.sh, which builds it against two versions of leat. It may
// therefore use only the API of the previous release.
//
// Until SIGTERM, it increments a row and prints each value that it has committed. Every third increment
// also produces its value to the topic "increments". On exit it logs its metrics.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/replication"
)

func main() {
	node := &replication.Config{Seeds: make(map[uint64]string)}
	config := leat.Config{Cluster: node}
	flag.StringVar(&config.Dir, "dir", "", "data directory")
	flag.StringVar(&node.ClientAddr, "listen", "", "client address")
	flag.StringVar(&node.RaftAddr, "raft-listen", "", "Raft address")
	flag.Uint64Var(&node.NodeID, "node-id", 0, "node id")
	seeds := flag.String("seeds", "", "1=ADDR,2=ADDR,..., in order")
	flag.Parse()
	for i, seed := range strings.Split(*seeds, ",") {
		_, node.Seeds[uint64(i+1)], _ = strings.Cut(seed, "=")
	}
	if err := run(config); err != nil {
		log.Fatal(err)
	}
}

func run(config leat.Config) error {
	stopped, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	ctx := context.Background() // a signal does not interrupt a commit, so every outcome is known
	l, err := leat.Open(ctx, config)
	if err != nil {
		return err
	}
	counters, err := leat.OpenTable(ctx, l, "counters", leat.StringCodec(), leat.JSONCodec[int](), leat.TopicConfig{})
	if err != nil {
		return err
	}
	increments, err := leat.OpenTopic(ctx, l, "increments", leat.StringCodec(), leat.JSONCodec[int](), leat.TopicConfig{})
	if err != nil {
		return err
	}
	for tick := time.Tick(20 * time.Millisecond); stopped.Err() == nil; <-tick {
		var n int
		err := l.Update(ctx, func(tx *leat.Tx) (err error) {
			n, _, err = counters.GetTx(tx, "n")
			if err != nil {
				return err
			}
			n++
			if n%3 == 0 {
				if err := increments.ProduceTx(tx, "n", n); err != nil {
					return err
				}
			}
			return counters.PutTx(tx, "n", n)
		})
		if err != nil {
			return err
		}
		fmt.Println(n)
	}
	log.Printf("%+v", l.Metrics().Cluster)
	return l.Close()
}
