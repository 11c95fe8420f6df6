package leat_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// A session expires after its TTL, and a watcher sees the deletion. The fake clock stands in for waiting.
func ExampleTx_PutWithTTL() {
	ctx := context.Background()
	clock := leattest.NewClock(time.Now())
	l, err := leat.Open(ctx, leat.Config{InMemory: true, Clock: clock})
	if err != nil {
		log.Fatal(err)
	}
	defer l.Close()
	_, err = l.CreateTopic(ctx, "sessions", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true, RowTTL: 24 * time.Hour})
	if err != nil {
		log.Fatal(err)
	}
	sessions, err := l.Table(ctx, "sessions")
	if err != nil {
		log.Fatal(err)
	}
	err = l.Update(ctx, func(tx *leat.Tx) error {
		return tx.PutWithTTL(sessions, []byte("guest"), []byte("cart"), time.Hour)
	})
	if err != nil {
		log.Fatal(err)
	}

	for c, err := range sessions.Changes(ctx, leat.KeyRange{}, leat.TablePosition{}) {
		if err != nil {
			log.Fatal(err)
		}
		if c.Kind == leat.ChangeDelete {
			fmt.Printf("%s has expired\n", c.Record.Key)
			break
		}
		if c.Kind == leat.ChangePut {
			fmt.Printf("%s has a %s\n", c.Record.Key, c.Record.Value)
			clock.Advance(time.Hour)
		}
	}
	// Output:
	// guest has a cart
	// guest has expired
}
