// State keeps application state in a compacted topic and rebuilds it on startup.
//
//	go run ./examples/state
//
// User settings are held in a map. Each change is first produced to a topic, keyed by user, and
// applied to the map once it is durable. Deleting a user produces a tombstone, a record with a nil
// value. On startup, the program rebuilds the map by reading the topic. Compaction keeps only the
// latest record for each key, so startup time depends on the size of the state rather than the
// length of its history.
//
// The program makes many changes, compacts the topic, restarts and compares the state. It exits
// with status 1 if the state differs or compaction kept too many records.
package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"

	"github.com/leatlog/leat"
)

const (
	topic   = "settings"
	users   = 500
	changes = 30_000
)

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "state:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	dir, err := os.MkdirTemp("", "leat-state")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	before, err := change(ctx, dir)
	if err != nil {
		return fmt.Errorf("changing settings: %w", err)
	}
	after, read, err := restart(ctx, dir)
	if err != nil {
		return fmt.Errorf("restarting: %w", err)
	}
	fmt.Printf("state: %d changes, %d users; rebuilt from %d records\n", changes, len(after), read)
	if !maps.Equal(before, after) {
		return errors.New("state differs after the restart")
	}
	if read > users { // one record per user; tombstones are retained for a day
		return fmt.Errorf("%d records remain after compaction, want at most %d", read, users)
	}
	return nil
}

// change opens the store, makes changes, compacts the topic, and returns the
// state.
func change(ctx context.Context, dir string) (map[string]string, error) {
	log, err := leat.Open(ctx, leat.Config{Dir: dir})
	if err != nil {
		return nil, err
	}
	defer log.Close()
	t, err := log.CreateTopic(ctx, topic, leat.TopicConfig{
		Partitions:    4,
		CleanupPolicy: leat.Compact,
	})
	if err != nil {
		return nil, err
	}
	s, err := openSettings(ctx, log)
	if err != nil {
		return nil, err
	}
	for range changes {
		user := fmt.Sprint("user-", rand.IntN(users))
		if rand.IntN(10) == 0 {
			s.remove(ctx, user)
		} else {
			s.set(ctx, user, fmt.Sprint("theme-", rand.IntN(1000)))
		}
	}
	if err := s.close(); err != nil {
		return nil, err
	}
	// A Log compacts automatically once enough has changed. Force a compaction now.
	if _, err := t.Compact(ctx); err != nil {
		return nil, err
	}
	return s.byUser, log.Close()
}

// restart reopens the store, and returns the rebuilt state and the number of records read.
func restart(ctx context.Context, dir string) (map[string]string, int, error) {
	log, err := leat.Open(ctx, leat.Config{Dir: dir})
	if err != nil {
		return nil, 0, err
	}
	defer log.Close()
	s, err := openSettings(ctx, log)
	if err != nil {
		return nil, 0, err
	}
	return s.byUser, s.read, errors.Join(s.close(), log.Close())
}
