// Tracking serves orders over HTTP, with one event stream for each order. It writes every event once, and derives the rest.
//
//	go run ./examples/tracking             # send a few requests to a temporary Log, and exit
//	go run ./examples/tracking -dir data   # serve at 127.0.0.1:8080 until interrupted
//
//	curl localhost:8080/customers/ada/orders/1 -H 'Idempotency-Key: a' -d '{"Status":"placed","Cents":1999}'
//
// A browser shows that order at /customers/ada/orders/1/live, and http.go has the other routes. The service authenticates nobody.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/leatlog/leat"
)

func main() {
	dir := flag.String("dir", "", "serve the orders in this `directory`, instead of running the demonstration")
	address := flag.String("listen", "127.0.0.1:8080", "the `address` to serve at, with -dir")
	flag.Parse()
	if err := run(*dir, *address); err != nil {
		fmt.Fprintln(os.Stderr, "tracking:", err)
		os.Exit(1)
	}
}

func run(dir, address string) (err error) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	log, err := leat.Open(ctx, leat.Config{Dir: dir, InMemory: dir == ""})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	s, err := openShop(ctx, log)
	if err != nil {
		return err
	}
	if dir == "" {
		return demonstrate(s.handler())
	}

	listener, err := net.Listen("tcp", address)
	if err != nil {
		return err
	}
	fmt.Printf("tracking: serving at http://%s\n", listener.Addr())
	server := &http.Server{Handler: s.handler(), ReadHeaderTimeout: 10 * time.Second}
	// Shutdown would wait forever for the live pages. A client repeats an interrupted command with its idempotency key.
	context.AfterFunc(ctx, func() { _ = server.Close() })
	err = server.Serve(listener)
	if errors.Is(err, http.ErrServerClosed) {
		return nil
	}
	return err
}
