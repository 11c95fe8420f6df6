// Example runs a Watermill router on a leat Log. It turns each order into exactly one invoice, even
// though handlers sometimes fail.
//
//	cd watermill && go run ./example
//
// The program exits with status 1 unless every order has exactly one invoice.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/leatlog/leat"
	leatwatermill "github.com/leatlog/leat/watermill"
)

const orders = 500

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "watermill:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	dir, err := os.MkdirTemp("", "leat-watermill")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	log, err := leat.Open(ctx, leat.Config{Dir: dir, TopicDefaults: leat.TopicConfig{Partitions: 8}, AutoCreateTopics: true})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()

	pub, err := leatwatermill.NewPublisher(log, leatwatermill.PublisherConfig{})
	if err != nil {
		return err
	}
	var batch []*message.Message
	for i := range orders {
		batch = append(batch, message.NewMessage(watermill.NewUUID(), []byte(strconv.Itoa(i))))
	}
	if err := pub.Publish("orders", batch...); err != nil {
		return err
	}
	if err := bill(ctx, log, pub); err != nil {
		return err
	}
	return check(ctx, log)
}

// bill runs a router until all orders are billed.
func bill(ctx context.Context, log *leat.Log, pub *leatwatermill.Publisher) error {
	router, err := message.NewRouter(message.RouterConfig{}, nil)
	if err != nil {
		return err
	}
	billing, err := leatwatermill.NewSubscriber(log, leatwatermill.SubscriberConfig{Group: "billing"})
	if err != nil {
		return err
	}
	mailing, err := leatwatermill.NewSubscriber(log, leatwatermill.SubscriberConfig{Group: "mailing"})
	if err != nil {
		return err
	}
	var attempts, mails atomic.Int64
	router.AddHandler("bill", "orders", billing, "invoices", pub,
		func(order *message.Message) ([]*message.Message, error) {
			if attempts.Add(1)%50 == 0 {
				return nil, errors.New("the printer is out of paper") // the order is redelivered
			}
			return []*message.Message{message.NewMessage(watermill.NewUUID(), order.Payload)}, nil
		},
	).AddMiddleware(pub.Transactional) // store the invoice and the order's ack atomically
	router.AddConsumerHandler("mail", "invoices", mailing, func(*message.Message) error {
		if mails.Add(1) == orders {
			go router.Close() // Run returns the result
		}
		return nil
	})
	if err := router.Run(ctx); err != nil {
		return err
	}
	fmt.Printf("watermill: orders=%d attempts=%d mails=%d\n", orders, attempts.Load(), mails.Load())
	return nil
}

// check verifies that every order has exactly one invoice.
func check(ctx context.Context, log *leat.Log) error {
	c, err := log.NewConsumer(leat.Assign("invoices"))
	if err != nil {
		return err
	}
	defer c.Close()
	invoices := make(map[string]int)
	for r, err := range c.RecordsToEnd(ctx) {
		if err != nil {
			return err
		}
		invoices[string(r.Value)]++
	}
	for i := range orders {
		if n := invoices[strconv.Itoa(i)]; n != 1 {
			return fmt.Errorf("order %d has %d invoices, want 1", i, n)
		}
	}
	return nil
}
