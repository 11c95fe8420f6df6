package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	// The reader of stdout may close the pipe. SIGPIPE would kill the process at once; with a write
	// error instead, a consumer can leave its group.
	signal.Ignore(syscall.SIGPIPE)
	// The first SIGINT or SIGTERM shuts the command down gracefully; the second kills the process.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	a := newApp(os.Stdin, os.Stdout, os.Stderr, os.Getenv)
	a.Environ = os.Environ()
	os.Exit(a.run(ctx, os.Args[1:]))
}
