package main

import (
	"context"
	"time"

	"github.com/leatlog/leat"
)

// OrderKey is the key of a stream.
type OrderKey struct{ Customer, Order string }

// Change is an event of an order.
type Change struct {
	Status string
	Cents  int64  `json:",omitzero"`
	Note   string `json:",omitzero"`
	// IdempotencyKey is stored in the event, so it is erased with the event. A table would keep its deleted keys for 24 hours.
	IdempotencyKey string
}

// Total sums the orders that were placed on one day.
type Total struct{ Orders, Cents int64 }

type event = leat.Event[OrderKey, Change]

type shop struct {
	log      *leat.Log
	orders   *leat.Streams[OrderKey, Change]
	totals   *leat.Aggregate[string, Total]    // by day, in UTC
	statuses *leat.Aggregate[OrderKey, string] // lists the orders of a customer
}

func openShop(ctx context.Context, log *leat.Log) (*shop, error) {
	keys := leat.TupleCodec[OrderKey]()
	orders, err := leat.OpenStreams(ctx, log, "orders", keys, leat.JSONCodec[Change](), leat.TopicConfig{Partitions: 4})
	if err != nil {
		return nil, err
	}
	totals, err := leat.OpenAggregate(ctx, orders.Topic(), "totals", leat.StringCodec(), leat.JSONCodec[Total](),
		dayPlaced, addOrder, leat.AggregateConfig[string]{})
	if err != nil {
		return nil, err
	}
	statuses, err := leat.OpenAggregate(ctx, orders.Topic(), "statuses", keys, leat.StringCodec(),
		orderOf, setStatus, leat.AggregateConfig[OrderKey]{})
	if err != nil {
		return nil, err
	}
	return &shop{log, orders, totals, statuses}, nil
}

// dayPlaced ignores deletions. A total names no customer, so it keeps an erased order until the aggregate is rebuilt.
func dayPlaced(e event) []string {
	if e.Tombstone || e.Value.Status != "placed" {
		return nil
	}
	return []string{e.Timestamp.UTC().Format(time.DateOnly)}
}

func addOrder(_ string, total *Total, e event) error {
	total.Orders++
	total.Cents += e.Value.Cents
	return nil
}

func orderOf(e event) []OrderKey { return []OrderKey{e.Key.Stream} }

func setStatus(_ OrderKey, status *string, e event) error {
	if e.Tombstone {
		return leat.DeleteRow() // the row's key names the customer
	}
	*status = e.Value.Status
	return nil
}

func (s *shop) dailyTotals(ctx context.Context) (map[string]Total, error) {
	table, err := s.totals.Sync(ctx)
	if err != nil {
		return nil, err
	}
	totals := make(map[string]Total)
	for row, err := range table.All().Scan(ctx) {
		if err != nil {
			return nil, err
		}
		totals[row.Key] = row.Value
	}
	return totals, nil
}

// erase removes the orders that a customer had before the call from the Log's files. After an error, call it again.
// Log.Erase can take as long as copying the data, so a large shop would call it once a night.
func (s *shop) erase(ctx context.Context, customer string) error {
	table, err := s.statuses.Sync(ctx)
	if err != nil {
		return err
	}
	for row, err := range table.Prefix(customer).Scan(ctx) {
		if err != nil {
			return err
		}
		if err := s.orders.Delete(ctx, row.Key); err != nil {
			return err
		}
	}
	_, err = s.log.Erase(ctx, nil) // waits until setStatus has deleted the rows
	return err
}
