package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	// Who reads our output may have seen enough. Writing to it is an error then, so that a member
	// leaves its group; the signal would end the process at once.
	signal.Ignore(syscall.SIGPIPE)
	// The first SIGINT or SIGTERM shuts the command down; the second ends the process.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop)
	os.Exit(newApp(os.Stdin, os.Stdout, os.Stderr, os.Getenv).run(ctx, os.Args[1:]))
}
