package leat_test

import (
	"context"
	"fmt"
	"time"

	"github.com/leatlog/leat"
)

func ExampleLog_Update() {
	ctx := context.Background()
	log := openExample(ctx, "orders", "payments")
	defer log.Close()

	err := log.Update(ctx, func(tx *leat.Tx) error {
		return tx.Produce(
			leat.Record{Topic: "orders", Value: []byte("two lamps")},
			leat.Record{Topic: "payments", Value: []byte("80 euros")},
		)
	})
	must(err) // both are stored, or neither

	c, err := log.NewConsumer(leat.Assign("orders"), leat.Assign("payments"), leat.StartAt(leat.Earliest))
	must(err)
	for r, err := range c.RecordsToEnd(ctx) {
		must(err)
		fmt.Println(r.Topic, string(r.Value))
	}
	// Unordered output:
	// orders two lamps
	// payments 80 euros
}

func ExampleLog_Process() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	log := openExample(ctx, "orders", "invoices")
	defer log.Close()
	produceExample(ctx, log, "orders", time.Now(), "two lamps", "a chair")

	// Each order gets exactly one invoice, even across crashes.
	err := log.Process(ctx, "billing", []string{"orders"}, func(tx *leat.Tx, order leat.Record) error {
		if order.Offset == 1 {
			defer cancel() // stop the example
		}
		return tx.Produce(leat.Record{Topic: "invoices", Value: append([]byte("invoice for "), order.Value...)})
	})
	fmt.Println(err)

	c, err := log.NewConsumer(leat.Assign("invoices"), leat.StartAt(leat.Earliest))
	must(err)
	for r, err := range c.RecordsToEnd(context.Background()) {
		must(err)
		fmt.Println(string(r.Value))
	}
	// Output:
	// context canceled
	// invoice for two lamps
	// invoice for a chair
}

func ExampleLog_Table() {
	ctx := context.Background()
	log := openExample(ctx, "mails")
	defer log.Close()
	_, err := log.CreateTopic(ctx, "stock", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: true})
	must(err)
	stock, err := log.Table(ctx, "stock")
	must(err)

	// The stock update and the notification commit atomically.
	sell := func(article string, n int) error {
		return log.Update(ctx, func(tx *leat.Tx) error {
			value, ok, err := tx.Get(stock, []byte(article))
			if err != nil {
				return err
			}
			left := 10 // initial stock
			if ok {
				left = int(value[0])
			}
			if left < n {
				return fmt.Errorf("only %d %s left", left, article)
			}
			if err := tx.Put(stock, []byte(article), []byte{byte(left - n)}); err != nil {
				return err
			}
			return tx.Produce(leat.Record{Topic: "mails", Value: []byte("sold " + article)})
		})
	}
	fmt.Println(sell("lamps", 8))
	fmt.Println(sell("lamps", 3))
	fmt.Println(sell("chairs", 1))
	for r, err := range stock.Scan(ctx, leat.KeyRange{}) {
		must(err)
		fmt.Println(string(r.Key), r.Value[0])
	}
	// Output:
	// <nil>
	// only 2 lamps left
	// <nil>
	// chairs 9
	// lamps 2
}
