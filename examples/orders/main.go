// Orders serves the orders of a customer over HTTP, newest first and in pages, from one table with an index.
//
//	go run ./examples/orders
//
// Placing an order stores its row and a job in one transaction, and a worker marks the order as shipped. The program places
// some orders, and then reads all pages of one customer. It exits with status 1 if they are not that customer's orders.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/leatlog/leat"
)

const pageSize = 4

type Order struct {
	Customer string
	At       time.Time
	Shipped  bool
}

// byCustomer is the value of an order in the index. Orders sort by its fields, in this order.
type byCustomer struct {
	Customer string
	At       time.Time
}

type shop struct {
	log        *leat.Log
	orders     *leat.TypedTable[string, Order]
	byCustomer *leat.Index[string, Order, byCustomer]
	shipments  *leat.TypedTopic[string, string]
}

func openShop(ctx context.Context, log *leat.Log) (*shop, error) {
	orders, err := leat.OpenTable(ctx, log, "orders", leat.StringCodec(), leat.JSONCodec[Order](), leat.TopicConfig{})
	if err != nil {
		return nil, err
	}
	shipments, err := leat.OpenTopic(ctx, log, "shipments", leat.StringCodec(), leat.StringCodec(), leat.TopicConfig{Retention: 24 * time.Hour})
	if err != nil {
		return nil, err
	}
	index := leat.NewIndex(orders, "customer", leat.TupleCodec[byCustomer](), func(_ string, o Order) []byCustomer {
		return []byCustomer{{o.Customer, o.At}}
	})
	return &shop{log, orders, index, shipments}, index.Sync(ctx)
}

func (s *shop) place(ctx context.Context, id string, o Order) error {
	return s.log.Update(ctx, func(tx *leat.Tx) error {
		return errors.Join(s.orders.PutTx(tx, id, o), s.shipments.ProduceTx(tx, id, ""))
	})
}

// ship works on the shipments until ctx ends, or until an error that a restart would not fix.
func (s *shop) ship(ctx context.Context) error {
	return s.log.KeepRunning(ctx, func() error {
		return s.shipments.Work(ctx, "shipper", func(ctx context.Context, j *leat.Job, r leat.TypedRecord[string, string]) error {
			return s.log.Update(ctx, func(tx *leat.Tx) error {
				o, _, err := s.orders.GetTx(tx, r.Key)
				if err != nil {
					return err
				}
				o.Shipped = true
				return errors.Join(s.orders.PutTx(tx, r.Key, o), tx.Ack(j))
			})
		})
	})
}

type page struct {
	IDs  []string
	Next string // the parameter "after" of the next page, or "" at the end
}

// ServeHTTP responds to /?customer=ann&after=CURSOR.
func (s *shop) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	rows, err := s.byCustomer.Prefix(r.FormValue("customer")).Reverse().After(r.FormValue("after")).Page(r.Context(), pageSize)
	if bad, ok := errors.AsType[*leat.DecodeError](err); ok { // the other rows are still there
		slog.Warn("an order cannot be read; replace or delete it", "key", bad.Key, "err", err)
	} else if errors.Is(err, leat.ErrInvalidConfig) {
		http.Error(w, "invalid cursor", http.StatusBadRequest)
		return
	} else if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	var p page
	for _, row := range rows {
		p.IDs = append(p.IDs, row.Key)
	}
	if len(rows) == pageSize {
		p.Next = rows[pageSize-1].Cursor
	}
	_ = json.NewEncoder(w).Encode(p) // fails only if the client has left
}

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "orders:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	log, err := leat.Open(ctx, leat.Config{InMemory: true})
	if err != nil {
		return err
	}
	defer log.Close()
	s, err := openShop(ctx, log)
	if err != nil {
		return err
	}
	server := httptest.NewServer(s)
	defer server.Close()

	ctx, stop := context.WithCancel(ctx)
	defer stop()
	tasks, ctx := errgroup.WithContext(ctx)
	tasks.Go(func() error {
		if err := s.ship(ctx); !errors.Is(err, context.Canceled) {
			return err
		}
		return nil
	})
	tasks.Go(func() error {
		defer stop()
		return demonstrate(ctx, s, server.URL)
	})
	return tasks.Wait()
}

func demonstrate(ctx context.Context, s *shop, url string) error {
	var want, got []string
	for i := range 30 {
		id, customer := fmt.Sprint("order-", i), []string{"ann", "anna", "bob"}[i%3]
		if err := s.place(ctx, id, Order{Customer: customer, At: time.Now().Add(time.Duration(i) * time.Minute)}); err != nil {
			return err
		}
		if customer == "ann" {
			want = slices.Insert(want, 0, id)
		}
	}
	for after := ""; ; {
		resp, err := http.Get(url + "/?customer=ann&after=" + after)
		if err != nil {
			return err
		}
		var p page
		if err := errors.Join(json.NewDecoder(resp.Body).Decode(&p), resp.Body.Close()); err != nil {
			return err
		}
		fmt.Println("ann's orders:", p.IDs)
		got, after = append(got, p.IDs...), p.Next
		if after == "" {
			break
		}
	}
	if !slices.Equal(got, want) {
		return fmt.Errorf("got %v, want %v", got, want)
	}
	return nil
}
