package tablerecipes

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/leatlog/leat"
)

// These examples show how a program opens the tables of each recipe and calls it.

func Example_inventory() {
	ctx := context.Background()
	log := must(leat.Open(ctx, leat.Config{InMemory: true}))
	defer log.Close()
	shop := Shop{log,
		must(leat.OpenTable(ctx, log, "stock", leat.StringCodec(), leat.JSONCodec[uint](), leat.TopicConfig{})),
		must(leat.OpenTable(ctx, log, "orders", leat.StringCodec(), leat.JSONCodec[Order](), leat.TopicConfig{}))}

	fmt.Println("initial stock:", shop.stock.Put(ctx, "lamp", 10))
	fmt.Println("order 1:", shop.sell(ctx, "1", Order{"lamp", 8}))
	fmt.Println("order 1 again:", shop.sell(ctx, "1", Order{"lamp", 8}))
	fmt.Println("order 2:", shop.sell(ctx, "2", Order{"lamp", 3}))
	// Output:
	// initial stock: <nil>
	// order 1: <nil>
	// order 1 again: <nil>
	// order 2: out of stock: only 2 left
}

func Example_webhookDeduplicator() {
	ctx := context.Background()
	log := must(leat.Open(ctx, leat.Config{InMemory: true}))
	defer log.Close()
	text := leat.StringCodec()
	inbox := Inbox{log,
		must(leat.OpenTable(ctx, log, "seen", text, text, leat.TopicConfig{RowTTL: 72 * time.Hour})),
		must(leat.OpenTopic(ctx, log, "webhooks", text, leat.BytesCodec(), leat.TopicConfig{}))}

	for _, id := range []string{"evt_1", "evt_2", "evt_1"} {
		fmt.Println(id, "duplicate:", must(inbox.accept(ctx, id, []byte(`{"paid":true}`))))
	}
	// Output:
	// evt_1 duplicate: false
	// evt_2 duplicate: false
	// evt_1 duplicate: true
}

func Example_materializedView() {
	ctx := context.Background()
	log := must(leat.Open(ctx, leat.Config{InMemory: true}))
	defer log.Close()
	prices := must(leat.OpenTable(ctx, log, "prices", leat.StringCodec(), leat.JSONCodec[int](), leat.TopicConfig{}))

	var view PriceList
	err := errors.Join(prices.Put(ctx, "lamp", 40), prices.Put(ctx, "desk", 200), view.catchUp(ctx, prices))
	fmt.Println(must(view.prices, err))
	err = errors.Join(prices.Put(ctx, "lamp", 35), prices.Delete(ctx, "desk"), view.catchUp(ctx, prices))
	fmt.Println(must(view.prices, err))
	// Output:
	// map[desk:200 lamp:40]
	// map[lamp:35]
}

func Example_atomicWrite() {
	ctx := context.Background()
	log := must(leat.Open(ctx, leat.Config{InMemory: true}))
	defer log.Close()
	orders := must(log.CreateTopic(ctx, "orders", leat.TopicConfig{}))
	stored := func() leat.Offset { return must(orders.PartitionInfos(ctx))[0].HighWatermark }

	fmt.Println("without the audit topic:", placeOrder(ctx, log) == nil, stored())
	must(log.CreateTopic(ctx, "audit", leat.TopicConfig{}))
	fmt.Println("with it:", placeOrder(ctx, log) == nil, stored())
	// Output:
	// without the audit topic: false 0
	// with it: true 1
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func Example_pages() {
	ctx := context.Background()
	log := must(leat.Open(ctx, leat.Config{InMemory: true}))
	defer log.Close()
	prices := must(leat.OpenTable(ctx, log, "prices", leat.StringCodec(), leat.IntCodec[int](), leat.TopicConfig{}))

	fmt.Println(prices.PutAll(ctx, maps.All(map[string]int{"lamp": 40, "desk": 200})))
	fmt.Printf("next: %q\n", must(list(ctx, prices, "")))
	// Output:
	// <nil>
	// desk 200
	// lamp 40
	// next: ""
}
