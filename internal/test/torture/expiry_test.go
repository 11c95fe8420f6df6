package torture

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/dial/session"
)

// A lease is a row whose value is its TTL.
const (
	leaseKeys = 6
	leaseTTL  = 500 * time.Millisecond // the table's RowTTL
)

// putLease overwrites a lease, which may be expired and about to be deleted, and checks that a scan
// returns no expired lease.
func (c *tableClient) putLease(ctx context.Context, rng *rand.Rand) error {
	key, ttl := rng.IntN(leaseKeys), []time.Duration{leaseTTL / 10, leaseTTL, leat.Forever}[rng.IntN(3)]
	_, putErr := c.update(ctx, func(tx *leat.Tx) error {
		if ttl == leaseTTL {
			return c.leases.PutTx(tx, key, ttl)
		}
		return c.leases.PutWithTTLTx(tx, key, ttl, ttl)
	})
	jumps, begun := c.r.clockJumps.Load(), time.Now().UnixMilli()
	if c.l.Metrics().Dial.Dialed { // it knows the server's time from a response, which a fault can delay for as long as a session lasts
		begun -= session.Timeout.Milliseconds()
	}
	leases, err := collectAll(c.leases.All().Scan(ctx))
	if jumps%2 == 1 || jumps != c.r.clockJumps.Load() {
		leases = nil // the node's clock may have been behind
	}
	for _, lease := range leases {
		deadline, err := lease.Timestamp.Add(leaseTTL).UnixMilli(), error(nil)
		if lease.Value != leaseTTL {
			deadline, err = strconv.ParseInt(string(lease.Headers[0].Value), 10, 64)
		}
		if err != nil || lease.Value != leat.Forever && deadline < begun {
			c.violation("a scan sees lease %d at offset %d, %d ms after its deadline: %v", lease.Key, lease.Offset, begun-deadline, err)
		}
	}
	return errors.Join(putErr, err)
}

// checkLeases checks that each tombstone directly follows a lease that expires. It returns an error if
// such a lease has neither a tombstone nor a successor yet.
func (c *tableClient) checkLeases(ctx context.Context) error {
	records, err := readTyped(ctx, c.l, c.leases.Topic())
	if err != nil {
		return err
	}
	expiring := make(map[int]leat.Offset)
	for _, rec := range records {
		if _, ok := expiring[rec.Key]; rec.Tombstone && !ok {
			c.violation("the tombstone of lease %d at offset %d follows a permanent lease, or none", rec.Key, rec.Offset)
		}
		if delete(expiring, rec.Key); !rec.Tombstone && rec.Value != leat.Forever {
			expiring[rec.Key] = rec.Offset
		}
	}
	for _, rec := range records {
		// The dialed Log keeps the old time for a moment after the nodes' clocks have stepped.
		if expiring[rec.Key] == rec.Offset && rec.Timestamp.Before(c.r.steppedPast) {
			delete(expiring, rec.Key)
		}
	}
	if len(expiring) > 0 {
		return fmt.Errorf("remaining leases and their offsets: %v", expiring)
	}
	return nil
}
