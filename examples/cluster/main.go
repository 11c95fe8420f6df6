// Cluster runs a small service as a multi-process cluster and injects failures while the service is
// under load.
//
//	go run ./examples/cluster
//	go run ./examples/cluster -for 1m -v
//
// The workload is the lines of the .go files under $(go env GOROOT)/src/net, produced to a topic
// with six partitions and keyed by file path. The program runs the service in service.go as
// subprocesses of itself:
//
//   - A standalone process produces the first tenth of the data.
//   - That process restarts as the first node of a three-node cluster, which replicates its data.
//     Each node has its own directory and two loopback addresses.
//   - One node produces the remaining lines while consuming the whole topic.
//   - Halfway through, the leader of the first partition is killed as with kill -9, then restarted.
//   - A fourth node joins, and another node is drained, removed and stopped.
//   - The fourth node, which missed most of the run, consumes everything from the start.
//
// Each step is logged to stderr. The last line of output summarizes the result:
//
//   - produced and acked count the lines passed to the producer and acknowledged by the cluster;
//     consumed counts the distinct records read by the fourth node.
//   - lost, duplicated and misordered are summed over both consumers: lines that never arrived,
//     records that arrived twice, and lines that were out of file order.
//   - failovers counts the partitions that elected a new leader after the kill.
//   - unavailable_max is the longest time a partition had pending records and acknowledged none.
//
// The exit status is 0 only if all checks pass.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"time"
)

const (
	topicName  = "cluster-lines"
	partitions = 6
	replicas   = 3
)

func main() {
	node := flag.Bool("node", false, "run as a node that serves RPCs on standard input (internal use)")
	lasting := flag.Duration("for", 16*time.Second, "how long to produce for, not counting delays caused by failures")
	verbose := flag.Bool("v", false, "show the nodes' logs")
	flag.Parse()
	var err error
	if *node {
		err = serve()
	} else {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
		err = run(ctx, *lasting, *verbose)
		stop()
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "cluster:", err)
		os.Exit(1)
	}
}
