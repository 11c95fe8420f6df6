package leat_test

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"net/netip"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

func ExampleOpenTopic() {
	type Order struct{ Item string }
	ctx := context.Background()
	log := openExample(ctx)
	defer log.Close()
	orders, err := leat.OpenTopic(ctx, log, "orders", leat.StringCodec(), leat.JSONCodec[Order](), leat.TopicConfig{})
	must(err)
	_, err = orders.Produce(ctx, "ada", Order{Item: "lamp"})
	must(err)

	c, err := log.NewConsumer(leat.Assign("orders"))
	must(err)
	defer c.Close()
	for r, err := range orders.DecodeAll(c.RecordsToEnd(ctx)) {
		must(err)
		fmt.Println(r.Offset, r.Key, r.Value.Item)
	}
	// Output: 0 ada lamp
}

func ExampleOpenTable() {
	type Order struct {
		SKU   string
		Count int
	}
	ctx := context.Background()
	log := openExample(ctx)
	defer log.Close()
	stock, err := leat.OpenTable(ctx, log, "stock", leat.StringCodec(), leat.JSONCodec[int](), leat.TopicConfig{})
	must(err)
	orders, err := leat.OpenTopic(ctx, log, "orders", leat.IntCodec[int](), leat.JSONCodec[Order](), leat.TopicConfig{})
	must(err)
	must(stock.Put(ctx, "lamp", 10))

	// The stock and the order commit atomically.
	sell := func(id int, o Order) error {
		return log.Update(ctx, func(tx *leat.Tx) error {
			left, _, err := stock.GetTx(tx, o.SKU)
			if err != nil {
				return err
			}
			if left < o.Count {
				return fmt.Errorf("only %d left", left)
			}
			if err := stock.PutTx(tx, o.SKU, left-o.Count); err != nil {
				return err
			}
			return orders.ProduceTx(tx, id, o)
		})
	}
	fmt.Println(sell(1, Order{"lamp", 8}))
	fmt.Println(sell(2, Order{"lamp", 3}))

	c, err := log.NewConsumer(leat.Assign("orders"), leat.StartAt(leat.Earliest))
	must(err)
	for r, err := range orders.DecodeAll(c.RecordsToEnd(ctx)) {
		must(err)
		fmt.Println(r.Key, r.Value)
	}
	// Output:
	// <nil>
	// only 2 left
	// 1 {lamp 8}
}

func ExampleTupleCodec() {
	type Window struct {
		Page  string
		Start time.Time
	}
	ctx := context.Background()
	log := openExample(ctx)
	defer log.Close()
	counts, err := leat.OpenTable(ctx, log, "counts", leat.TupleCodec[Window](), leat.JSONCodec[int](), leat.TopicConfig{})
	must(err)
	noon := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	must(counts.Put(ctx, Window{"/docs", noon}, 7))
	must(counts.Put(ctx, Window{"/docs", noon.Add(time.Minute)}, 3))
	must(counts.Put(ctx, Window{"/docs/tables", noon}, 1))

	// The windows of one page, newest first.
	for row, err := range counts.Prefix("/docs").Reverse().Scan(ctx) {
		must(err)
		fmt.Println(row.Key.Start.Format(time.TimeOnly), row.Value)
	}
	// Output:
	// 12:01:00 3
	// 12:00:00 7
}

func ExampleNewCodec() {
	addrs := leat.NewCodec(netip.Addr.MarshalText, func(b []byte) (netip.Addr, error) { return netip.ParseAddr(string(b)) })

	ctx := context.Background()
	log := openExample(ctx)
	defer log.Close()
	logins, err := leat.OpenTopic(ctx, log, "logins", leat.StringCodec(), addrs, leat.TopicConfig{})
	must(err)
	_, err = logins.Produce(ctx, "alice", netip.IPv6Loopback())
	must(err)
	produceExample(ctx, log, "logins", time.Now(), "unknown") // from a program with another format

	fmt.Println(logins.Process(ctx, "audit", func(tx *leat.Tx, r leat.TypedRecord[string, netip.Addr]) error {
		fmt.Println(r.Key, r.Value)
		return nil
	}))
	// Output:
	// alice ::1
	// leat: processing topic "logins" partition 0 offset 1: leat: decoding the value of topic "logins" partition 0 offset 1: ParseAddr("unknown"): unable to parse IP
}

func ExampleTable_Scan() {
	ctx := context.Background()
	log := openExample(ctx)
	defer log.Close()
	_, err := log.CreateTopic(ctx, "orders", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
	must(err)
	orders, err := log.Table(ctx, "orders")
	must(err)
	must(log.Update(ctx, func(tx *leat.Tx) error {
		for _, key := range []string{"alice/001", "alice/002", "bob/001"} {
			if err := tx.Put(orders, []byte(key), []byte("a lamp")); err != nil {
				return err
			}
		}
		return nil
	}))

	// Alice's orders, the latest first.
	keys := leat.Prefix([]byte("alice/"))
	keys.Reverse = true
	for r, err := range orders.Scan(ctx, keys) {
		must(err)
		fmt.Println(string(r.Key))
	}
	// Output:
	// alice/002
	// alice/001
}

// A materialized view saves its rows together with a position, and later reads only what it has missed.
func ExampleTable_Changes() {
	ctx := context.Background()
	log := openExample(ctx)
	defer log.Close()
	_, err := log.CreateTopic(ctx, "prices", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
	must(err)
	prices, err := log.Table(ctx, "prices")
	must(err)

	saved := []byte(`{"Rows": {}}`)
	for _, fruit := range []string{"apple", "pear"} {
		must(log.Update(ctx, func(tx *leat.Tx) error { return tx.Put(prices, []byte(fruit), []byte("3")) }))
		var view struct {
			Rows     map[string]string
			Position leat.TablePosition
		}
		must(json.Unmarshal(saved, &view))
		for c, err := range prices.Changes(ctx, leat.KeyRange{}, view.Position) {
			must(err) // after ErrWatchBehind or ErrInvalidPosition, start again with an empty view
			switch c.Kind {
			case leat.ChangePut:
				fmt.Printf("put %s\n", c.Record.Key)
				view.Rows[string(c.Record.Key)] = string(c.Record.Value)
			case leat.ChangeDelete:
				delete(view.Rows, string(c.Record.Key))
			}
			if view.Position = c.Position; c.Kind == leat.ChangeReady {
				break // a service would start to serve, and continue the loop
			}
		}
		fmt.Println("ready:", view.Rows)
		saved, err = json.Marshal(view)
		must(err)
	}
	// Output:
	// put apple
	// ready: map[apple:3]
	// put pear
	// ready: map[apple:3 pear:3]
}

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
