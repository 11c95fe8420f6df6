package leat_test

import (
	"context"
	"fmt"

	"github.com/leatlog/leat"
)

func ExampleOpenStreams() {
	ctx := context.Background()
	log := openExample(ctx)
	defer log.Close()
	orders, err := leat.OpenStreams(ctx, log, "orders", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{Partitions: 4})
	must(err)

	placed, err := orders.Append(ctx, "order-17", 0, "placed")
	must(err)
	_, err = orders.Append(ctx, "order-17", placed, "paid", "shipped")
	must(err)
	_, err = orders.Append(ctx, "order-17", placed, "canceled") // decided before the order was paid
	fmt.Println(err)

	for e, err := range orders.Read(ctx, "order-17", 0) {
		must(err)
		fmt.Println(e.Key.Version, e.Value)
	}
	// Output:
	// leat: a stream of topic "orders" is at version 3, expected 1
	// 1 placed
	// 2 paid
	// 3 shipped
}
