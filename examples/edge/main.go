// Edge runs a store that keeps selling while its link is cut and its process is killed, and a hub
// that receives every sale exactly once.
//
//	go run ./examples/edge
//
// The store (store.go) is a subprocess with its own Log and a mirror. The hub is a Log in this
// process, and could be any Kafka cluster. The program exits with status 1 if a sale is missing,
// repeated or out of order. It takes about 15 s, because the mirror of the restarted store waits
// for the session of the killed one to expire.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/leatlog/leat"
)

const hubTopic = "all-sales"

func main() {
	dir := flag.String("store", "", "run as the store in this `directory` (internal use)")
	hub := flag.String("hub", "", "`address` of the hub (internal use)")
	flag.Parse()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	var err error
	if *dir != "" {
		err = runStore(ctx, *dir, *hub)
	} else {
		err = runHub(ctx)
	}
	cancel()
	if err != nil {
		fmt.Fprintln(os.Stderr, "edge:", err)
		os.Exit(1)
	}
}

// runHub serves the hub for one day of the store.
func runHub(ctx context.Context) (err error) {
	hub, err := leat.Open(ctx, leat.Config{InMemory: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, hub.Close()) }()
	// Retention counts from the sale, so it must exceed the longest outage. A mirror pauses before an older sale.
	if _, err := hub.CreateTopic(ctx, hubTopic, leat.TopicConfig{Retention: 365 * 24 * time.Hour}); err != nil {
		return err
	}
	sales, err := hub.NewConsumer(leat.Assign(hubTopic)) // reads only committed records
	if err != nil {
		return err
	}
	defer sales.Close()

	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	link := &link{Listener: ln}
	serving, stop := context.WithCancel(ctx)
	served := make(chan error, 1)
	go func() { served <- hub.ServeKafka(serving, link) }()
	defer func() { stop(); err = errors.Join(err, <-served) }()
	return badDay(ctx, link, sales)
}

// badDay sells 1,000 items through an outage and a crash, and checks what the hub has received.
func badDay(ctx context.Context, link *link, sales *leat.Consumer) error {
	dir, err := os.MkdirTemp("", "leat-edge")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	store := &process{dir: dir, hub: link.Addr().String()}
	defer store.kill() // in case a step fails

	sell := func(from, to int) func() error { return func() error { return store.sell(from, to) } }
	start := func() error { return store.start(ctx) }
	for _, step := range []struct {
		what string
		do   func() error
	}{
		{"the store opens", start},
		{"it makes 100 sales", sell(0, 100)},
		{"the hub receives them", func() error { return receive(ctx, sales, 0, 100) }},
		{"the store makes 100 more", sell(100, 200)},
		{"the link is cut", link.cut},
		{"the store makes 300 sales offline", sell(200, 500)},
		{"its process is killed", store.kill},
		{"it restarts", start},
		{"it makes 300 more sales offline", sell(500, 800)},
		{"the link returns", link.restore},
		{"the store makes 200 more sales", sell(800, 1000)},
		{"it closes, once the hub has its sales", store.stop},
		{"the hub receives the other 900", func() error { return receive(ctx, sales, 100, 1000) }},
	} {
		fmt.Println("edge:", step.what)
		if err := step.do(); err != nil {
			return fmt.Errorf("%s: %w", step.what, err)
		}
	}
	for r, err := range sales.RecordsToEnd(ctx) {
		return errors.Join(err, fmt.Errorf("the hub has the extra record %q", r.Value))
	}
	fmt.Println("edge: the hub has all 1,000 sales, once and in order")
	return nil
}

// receive checks that the next records of the hub are the sales in [from, to).
func receive(ctx context.Context, sales *leat.Consumer, from, to int) error {
	for n := from; n < to; {
		records, err := sales.Poll(ctx, to-n)
		if err != nil {
			return fmt.Errorf("waiting for %s: %w", sale(n), err)
		}
		for _, r := range records {
			if string(r.Value) != sale(n) {
				return fmt.Errorf("%s is in the place of %s", r.Value, sale(n))
			}
			n++
		}
	}
	return nil
}

func sale(n int) string { return fmt.Sprint("sale ", n) }
