package tablerecipes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/leatlog/leat"
)

// This file has the code of the docs. TestRecipesMatchDocs fails if they differ.

type Order struct {
	SKU   string
	Count uint
}

var ErrOutOfStock = errors.New("out of stock")

type Shop struct {
	log    *leat.Log
	stock  *leat.TypedTable[string, uint]
	orders *leat.TypedTable[string, Order]
}

func (s Shop) sell(ctx context.Context, id string, o Order) error {
	return s.log.Update(ctx, func(tx *leat.Tx) error {
		if _, sold, err := s.orders.GetTx(tx, id); err != nil || sold {
			return err
		}
		left, _, err := s.stock.GetTx(tx, o.SKU)
		if err != nil {
			return err
		}
		if left < o.Count {
			return fmt.Errorf("%w: only %d left", ErrOutOfStock, left)
		}
		return errors.Join(s.stock.PutTx(tx, o.SKU, left-o.Count), s.orders.PutTx(tx, id, o))
	})
}

type Inbox struct {
	log      *leat.Log
	seen     *leat.TypedTable[string, string]
	webhooks *leat.TypedTopic[string, []byte]
}

// Call accept from the HTTP handler, and respond with 200 unless it returns an error.
func (in Inbox) accept(ctx context.Context, id string, payload []byte) (duplicate bool, err error) {
	err = in.log.Update(ctx, func(tx *leat.Tx) (err error) {
		if _, duplicate, err = in.seen.GetTx(tx, id); err != nil || duplicate {
			return err
		}
		return errors.Join(in.seen.PutTx(tx, id, ""), in.webhooks.ProduceTx(tx, id, payload))
	})
	return duplicate, err
}

type Payment struct {
	Command string // the client's idempotency key
	Cents   int
}

var ErrOverdrawn = errors.New("insufficient funds")

type Bank struct {
	log      *leat.Log
	accounts *leat.Streams[string, Payment]
}

func (b Bank) execute(ctx context.Context, id string, p Payment) error {
	return b.log.Update(ctx, func(tx *leat.Tx) error {
		balance, version := 0, int64(0)
		for e, err := range b.accounts.ReadTx(tx, id, 0) {
			if err != nil {
				return err
			}
			if !e.Tombstone && e.Value.Command == p.Command {
				return nil // the client has repeated its request
			}
			balance, version = balance+e.Value.Cents, e.Key.Version
		}
		if balance+p.Cents < 0 {
			return ErrOverdrawn
		}
		_, err := b.accounts.AppendTx(tx, id, version, p)
		return err
	})
}

type PriceList struct {
	prices   map[string]int
	position leat.TablePosition
}

func (v *PriceList) catchUp(ctx context.Context, table *leat.TypedTable[string, int]) error {
	if v.position.IsZero() {
		v.prices = make(map[string]int)
	}
	for c, err := range table.All().Changes(ctx, v.position) {
		if errors.Is(err, leat.ErrWatchBehind) || errors.Is(err, leat.ErrInvalidPosition) {
			v.position = leat.TablePosition{}
			return v.catchUp(ctx, table)
		} else if err != nil {
			return err
		}
		switch v.position = c.Position; c.Kind {
		case leat.ChangePut:
			v.prices[c.Key] = c.Value
		case leat.ChangeDelete:
			delete(v.prices, c.Key)
		case leat.ChangeReady:
			return nil // a service would report that it is ready, and stay in the loop
		}
	}
	return nil
}

func deposit(ctx context.Context, log *leat.Log) error {
	type Account struct{ Cents int }

	accounts, err := leat.OpenTable(ctx, log, "accounts", leat.StringCodec(), leat.JSONCodec[Account](), leat.TopicConfig{})
	if err != nil {
		return err
	}
	return log.Update(ctx, func(tx *leat.Tx) error { // runs again after a conflict
		a, _, err := accounts.GetTx(tx, "alice") // the zero value and false if there is no row
		if err != nil {
			return err
		}
		a.Cents += 100
		return accounts.PutTx(tx, "alice", a)
	})
}

func placeOrder(ctx context.Context, log *leat.Log) error {
	return log.Update(ctx, func(tx *leat.Tx) error {
		return tx.Produce(
			leat.Record{Topic: "orders", Key: []byte("ada"), Value: []byte("a chair")},
			leat.Record{Topic: "audit", Key: []byte("ada"), Value: []byte("order placed")},
		)
	})
}

func rename(ctx context.Context, log *leat.Log, names *leat.TypedTable[string, string], id, name string, seen leat.Offset) (leat.Offset, error) {
	stored, err := log.UpdateWithMetadata(ctx, func(tx *leat.Tx) error {
		if err := names.ExpectRowTx(tx, id, seen); err != nil { // seen is the Offset from GetRecord
			return err
		}
		return names.PutTx(tx, id, name)
	})
	if err != nil {
		return leat.NoOffset, err // matches leat.ErrConflict if the row has changed
	}
	return stored[0].Offset, nil
}

func total(ctx context.Context, log *leat.Log, balances *leat.TypedTable[string, int]) (sum int, err error) {
	err = log.View(ctx, func(tx *leat.Tx) error {
		sum = 0 // the function may run again
		for row, err := range balances.All().ScanTx(tx) {
			if err != nil {
				return err
			}
			sum += row.Value
		}
		return nil
	})
	return sum, err
}

func bill(ctx context.Context, log *leat.Log) error {
	return log.Process(ctx, "billing", []string{"orders"}, func(tx *leat.Tx, order leat.Record) error {
		if len(order.Value) == 0 {
			return leat.Reject(errors.New("empty order")) // a dead letter at once
		}
		return tx.Produce(leat.Record{Topic: "invoices", Key: order.Key, Value: order.Value})
	}, leat.WithRetry(leat.RetryConfig{MaxAttempts: 5}), leat.WithDeadLetters("")) // "" selects dlq.billing
}

func ordersOfAnn(ctx context.Context, log *leat.Log) error {
	type Order struct {
		Customer string
		At       time.Time
	}
	type ByCustomer struct { // the index sorts by these fields, in this order
		Customer string
		At       time.Time
	}

	orders, err := leat.OpenTable(ctx, log, "orders", leat.StringCodec(), leat.JSONCodec[Order](), leat.TopicConfig{})
	if err != nil {
		return err
	}
	byCustomer := leat.NewIndex(orders, "customer", leat.TupleCodec[ByCustomer](), func(id string, o Order) []ByCustomer {
		return []ByCustomer{{Customer: o.Customer, At: o.At}} // a row may also have no value, or several
	})

	cursor := "" // for the next page, the Cursor of the last row
	rows, err := byCustomer.Prefix("ann").Reverse().After(cursor).Page(ctx, 20)
	for _, row := range rows {
		fmt.Println(row.Key, row.Value.At, row.Cursor)
	}
	return err
}

type User struct{ Email string }

func register(tx *leat.Tx, users *leat.TypedTable[string, User], byEmail *leat.Index[string, User, string], id string, u User) error {
	for row, err := range byEmail.Equal(u.Email).ScanTx(tx) {
		if err != nil {
			return err
		}
		if row.Key != id {
			return errors.New("email address is taken")
		}
	}
	return users.PutTx(tx, id, u)
}

type Invoice struct{ Customer string }
type Entry struct{ Customer, ID string } // with TupleCodec

func save(tx *leat.Tx, invoices *leat.TypedTable[string, Invoice], byCustomer *leat.TypedTable[Entry, string], id string, v Invoice) error {
	old, exists, err := invoices.GetTx(tx, id)
	if err == nil && exists {
		err = byCustomer.DeleteTx(tx, Entry{Customer: old.Customer, ID: id})
	}
	return errors.Join(err, invoices.PutTx(tx, id, v), byCustomer.PutTx(tx, Entry{Customer: v.Customer, ID: id}, ""))
}

func list(ctx context.Context, prices *leat.TypedTable[string, int], cursor string) (next string, _ error) {
	const size = 20
	rows, err := prices.All().After(cursor).Page(ctx, size) // "" is the first page
	for _, row := range rows {
		fmt.Println(row.Key, row.Value)
	}
	if len(rows) < size {
		return "", err // the range has ended
	}
	return rows[size-1].Cursor, err
}
