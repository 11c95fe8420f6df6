// Command tablenode is a cluster node with an embedded mirror, which copies a Kafka topic into a
// table. The driver starts three of them.
//
// Once the table exists, it prints a line like that of `leat serve --json`. It serves /role with the
// mirror's role, and /rows with the table after a flush of the mirror. Both are JSON.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"sync"
	"syscall"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/mirror"
	"github.com/leatlog/leat/replication"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	cluster := replication.Config{Seeds: make(map[uint64]string), ShardsPerFactor: 3}
	flag.Uint64Var(&cluster.NodeID, "node-id", 0, "`id` of this node, from 1")
	flag.StringVar(&cluster.ClientAddr, "listen", "", "`address` of the Kafka listener")
	seeds := flag.String("seeds", "", "comma-separated Raft `addresses` of all nodes, in the order of their ids")
	dir := flag.String("dir", "", "data `directory`")
	web := flag.String("http", "", "`address` of /role and /rows")
	source := flag.String("source", "", "`address` of the Kafka broker")
	topic := flag.String("topic", "", "`name` of the topic, the table and the mirror")
	flag.Parse()
	for i, addr := range strings.Split(*seeds, ",") {
		cluster.Seeds[uint64(i+1)] = addr
	}
	cluster.RaftAddr = cluster.Seeds[cluster.NodeID]

	log, err := leat.Open(ctx, leat.Config{Dir: *dir, Cluster: &cluster})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	table, err := openTable(ctx, log, *topic)
	if err != nil {
		return err
	}
	m, err := mirror.New(mirror.Remote(kgo.SeedBrokers(*source)), mirror.Local(log),
		mirror.Config{Name: *topic, Topics: map[string]string{*topic: ""}, ExactlyOnce: true})
	if err != nil {
		return err
	}

	mux := http.NewServeMux()
	mux.Handle("/role", jsonHandler(func(context.Context) (any, error) { return m.Status().Role.String(), nil }))
	mux.Handle("/rows", jsonHandler(func(ctx context.Context) (any, error) { return rows(ctx, m, table) }))
	ln, err := net.Listen("tcp", *web)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: mux}
	var serving sync.WaitGroup
	defer serving.Wait()
	serving.Go(func() { slog.Info("HTTP server stopped", "error", server.Serve(ln)) })
	fmt.Printf("{\"listen\":%q}\n", cluster.ClientAddr)
	return errors.Join(m.Run(ctx), server.Close())
}

// openTable creates the table, unless another node is faster.
func openTable(ctx context.Context, log *leat.Log, topic string) (*leat.Table, error) {
	_, err := log.CreateTopic(ctx, topic, leat.TopicConfig{Partitions: 3, CleanupPolicy: leat.Compact, Table: true})
	if err != nil && !errors.Is(err, leat.ErrTopicExists) {
		return nil, err
	}
	return log.Table(ctx, topic)
}

func rows(ctx context.Context, m *mirror.Mirror, table *leat.Table) (map[string]string, error) {
	if err := m.Flush(ctx); err != nil {
		return nil, err
	}
	all := make(map[string]string)
	for row, err := range table.Scan(ctx, leat.KeyRange{}) {
		if err != nil {
			return nil, err
		}
		all[string(row.Key)] = string(row.Value)
	}
	return all, nil
}

func jsonHandler(get func(context.Context) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		v, err := get(r.Context())
		if err == nil {
			err = json.NewEncoder(w).Encode(v)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	}
}
