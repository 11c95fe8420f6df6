package main

import (
	"context"
	"errors"
	"time"

	"github.com/leatlog/leat"
)

var (
	errNoOrder    = errors.New("the order does not exist")
	errOutOfOrder = errors.New("the order's statuses must be placed, shipped and delivered, in this order")
	errKeyReused  = errors.New("the idempotency key belongs to another command")
)

// nextStatus maps the status of an order to the only one that may follow.
var nextStatus = map[string]string{"": "placed", "placed": "shipped", "shipped": "delivered"}

// entry is an event as clients see it.
type entry struct {
	Version int64
	At      time.Time
	Change
}

func entryOf(e event) entry { return entry{e.Key.Version, e.Timestamp.UTC(), e.Value} }

// apply appends a change, unless the order already has it, and returns the change's version. If another command
// changes the order first, Update runs the function again.
func (s *shop) apply(ctx context.Context, key OrderKey, change Change) (version int64, err error) {
	err = s.log.Update(ctx, func(tx *leat.Tx) (err error) {
		var last event // a deletion has no status, so an erased order can be placed again
		for e, err := range s.orders.ReadTx(tx, key, 0) {
			if err != nil {
				return err
			}
			if e.Value == change {
				version = e.Key.Version
				return nil
			}
			if e.Value.IdempotencyKey == change.IdempotencyKey {
				return errKeyReused
			}
			last = e
		}
		next, open := nextStatus[last.Value.Status]
		if !open || change.Status != next {
			return errOutOfOrder
		}
		version, err = s.orders.AppendTx(tx, key, last.Key.Version, change)
		return err
	})
	return version, err
}

func (s *shop) history(ctx context.Context, key OrderKey) ([]entry, error) {
	var entries []entry
	for e, err := range s.orders.Read(ctx, key, 0) {
		switch {
		case err != nil:
			return nil, err
		case e.Tombstone:
			entries = nil
		default:
			entries = append(entries, entryOf(e))
		}
	}
	if entries == nil {
		return nil, errNoOrder
	}
	return entries, nil
}
