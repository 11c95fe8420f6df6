package leat_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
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

func ExampleTx_ExpectPartition() {
	ctx := context.Background()
	log := openExample(ctx, "order-17")
	defer log.Close()

	// appendEvent appends after the last record, and returns the new offset.
	appendEvent := func(version leat.Offset, event string) (leat.Offset, error) {
		stored, err := log.UpdateWithMetadata(ctx, func(tx *leat.Tx) error {
			if err := tx.ExpectPartition(leat.TopicPartition{Topic: "order-17"}, version); err != nil {
				return err
			}
			return tx.Produce(leat.Record{Topic: "order-17", Value: []byte(event)})
		})
		if err != nil {
			return version, err
		}
		return stored[0].Offset, nil
	}

	placed, err := appendEvent(leat.NoOffset, "placed")
	must(err)
	_, err = appendEvent(placed, "shipped")
	must(err)
	_, err = appendEvent(placed, "canceled") // decided before the order was shipped
	fmt.Println(err)
	// Output:
	// leat: topic "order-17" partition 0 is at offset 1, expected 0
}

func ExampleWithDeadLetters() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	log := openExample(ctx, "payments", "receipts")
	defer log.Close()
	produceExample(ctx, log, "payments", time.Now(), "12", "twelve", "30")

	// charge stands for a request to another service, which fails once.
	down := true
	charge := func(ctx context.Context, amount int) error {
		if down {
			down = false
			return errors.New("service unavailable")
		}
		fmt.Println("charged", amount)
		return ctx.Err()
	}
	err := log.Process(ctx, "billing", []string{"payments"}, func(tx *leat.Tx, r leat.Record) error {
		amount, err := strconv.Atoi(string(r.Value))
		if err != nil {
			return leat.Reject(err) // a retry cannot help
		}
		if err := charge(tx.Context(), amount); err != nil {
			return err // retried after the backoff
		}
		if amount == 30 {
			defer stop() // ends the example
		}
		return tx.Produce(leat.Record{Topic: "receipts", Value: r.Value})
	}, leat.WithRetry(leat.RetryConfig{MaxAttempts: 5, Backoff: time.Millisecond}), leat.WithDeadLetters(""))
	fmt.Println(err)

	letters, err := log.NewConsumer(leat.Assign("dlq.billing"))
	must(err)
	for r, err := range letters.RecordsToEnd(context.Background()) {
		must(err)
		for _, h := range r.Headers {
			if h.Key == leat.DeadLetterErrorHeader {
				fmt.Printf("dead letter %s: %s\n", r.Value, h.Value)
			}
		}
	}
	// Output:
	// charged 12
	// charged 30
	// context canceled
	// dead letter twelve: strconv.Atoi: parsing "twelve": invalid syntax
}

func ExampleLog_View() {
	ctx := context.Background()
	log := openExample(ctx)
	defer log.Close()
	accounts, err := leat.OpenTable(ctx, log, "accounts", leat.StringCodec(), leat.JSONCodec[int](), leat.TopicConfig{})
	must(err)
	must(accounts.Put(ctx, "ada", 70))
	must(accounts.Put(ctx, "bob", 30))

	// Both rows are read at one point in time, so a concurrent transfer cannot change the sum.
	var sum int
	must(log.View(ctx, func(tx *leat.Tx) error {
		sum = 0 // the function may run again
		for _, name := range []string{"ada", "bob"} {
			balance, _, err := accounts.GetTx(tx, name)
			if err != nil {
				return err
			}
			sum += balance
		}
		return nil
	}))
	fmt.Println(sum)
	// Output: 100
}
