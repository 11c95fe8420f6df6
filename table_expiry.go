package leat

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/expiry"
	"github.com/leatlog/leat/internal/store"
	"github.com/leatlog/leat/internal/topicconfig"
	"github.com/leatlog/leat/internal/txbuf"
)

// ExpiresAt returns a header that makes a record's row expire at t, rounded down to a millisecond,
// instead of after [TopicConfig].RowTTL. Tables without RowTTL and other topics ignore the header.
//
// Kafka producers can set it too: the key is leat-expires-at, and the value is Unix milliseconds as a
// decimal integer. With any other value, RowTTL applies and the partition's leader logs a warning.
func ExpiresAt(t time.Time) Header { return expiresAtMillis(base.UnixMillis(t)) }

func expiresAtMillis(ms int64) Header {
	return Header{Key: expiry.Header, Value: strconv.AppendInt(nil, ms, 10)}
}

// PutWithTTL is like [Tx.Put], but the row expires ttl after the call, or never if ttl is [Forever].
// It sets the [ExpiresAt] header, which overrides the table's TTL until the row is written again.
//
// It returns a [*ConfigError] if ttl is less than a millisecond, or if the table has no
// [TopicConfig].RowTTL. Set RowTTL to Forever if only some rows should expire.
func (tx *Tx) PutWithTTL(t *Table, key, value []byte, ttl time.Duration) error {
	if err := tx.checkTable(t); err != nil {
		return err
	}
	switch {
	case t.ttl() == 0:
		return topicError(t.topic.entry.Name, &ConfigError{Property: topicconfig.RowTTLProperty, Value: "0",
			Rule: "must be set for rows to expire: set TopicConfig.RowTTL to a duration, or to Forever (-1) for no default TTL"})
	case ttl == Forever:
		return tx.put(t, key, value, expiresAtMillis(expiry.Never))
	case ttl < time.Millisecond:
		return &ConfigError{Property: "ttl", Value: ttl.String(), Rule: "must be at least 1ms, or Forever"}
	}
	return tx.put(t, key, value, ExpiresAt(tx.log.cfg.Clock.Now().Add(ttl)))
}

func (t *Table) ttl() expiry.TTL { return expiry.TTL(t.topic.entry.Config().RowTTL) }

// expiryCheck checks the rows of one read operation against a single time, so that the operation
// sees a snapshot.
type expiryCheck struct{ now time.Time }

// start takes the time, unless c has one. Call it before taking the snapshot: at a later time, a row
// that has been renewed since the snapshot would count as expired.
func (c *expiryCheck) start(l *Log) {
	if c.now.IsZero() {
		c.now = l.cfg.Clock.Now()
	}
}

// startExpiryCheck returns the check for a read of this table alone.
func (t *Table) startExpiryCheck() (c expiryCheck) {
	if t.ttl() != 0 {
		c.start(t.topic.log)
	}
	return c
}

func (c *expiryCheck) expired(t *Table, r *store.Row) bool {
	ttl := t.ttl()
	if ttl == 0 {
		return false
	}
	c.start(t.topic.log)
	return ttl.Expired(r, c.now.UnixMilli())
}

// A transaction that finds an expired row deletes it in its own commit. Otherwise expiry would be a
// write that no validation sees: A reads a reservation and marks it paid, B finds it expired and unpaid
// and releases the stock, and both commit. With B's tombstone one of them conflicts, whatever their
// clocks say.

const (
	// txTombstoneBytes is how much of a transaction's size those tombstones may take, counting
	// tombstoneOverhead for each.
	txTombstoneBytes  = 32 << 10
	tombstoneOverhead = 16
)

// txExpiry is a transaction's state for expired rows.
type txExpiry struct {
	expiryCheck
	keys  map[*Partition][][]byte // of the expired rows found since the last overflow
	bytes int                     // of their tombstones
	// overflowed is set once the tombstones have not fit. The rows are then deleted in separate commits,
	// so this attempt conflicts, and the next one finds few enough.
	overflowed bool
	// conflict is set if such a commit has conflicted. The attempt is then repeated, whatever the function
	// makes of the error.
	conflict error
}

// next returns the check for the attempt after this one. After an overflow it keeps the time: rows may
// expire so fast that every attempt with a later time would find too many.
func (x *txExpiry) next() expiryCheck {
	if x.overflowed && x.conflict == nil {
		return x.expiryCheck
	}
	return expiryCheck{}
}

// hideExpired reports whether a row that the transaction has read is expired, and if so deletes it
// unless the transaction is read-only.
func (tx *Tx) hideExpired(t *Table, r *txbuf.Row) (expired bool, err error) {
	x := &tx.expiry
	if expired := x.expired(t, &r.Row); !expired || tx.readOnly {
		return expired, nil
	}
	p := t.topic.partitions()[r.Partition]
	if r.Offset < 0 || tx.do.WroteSince(0, p.entry.At, r.Key) {
		// The function may have rewritten the row since the scan began.
		if latest, ok, err := tx.do.Get(p.entry.At, r.Key); err != nil || !ok || !x.expired(t, &latest) {
			return true, p.mapError(err)
		}
		return true, public(tx.do.Expire(tx.ctx, t.topic.entry.Name, p.entry.Number, r.Key))
	}
	if x.keys == nil {
		x.keys = make(map[*Partition][][]byte)
	}
	x.keys[p] = append(x.keys[p], bytes.Clone(r.Key)) // the row's key shares memory with its value
	if x.bytes += len(r.Key) + tombstoneOverhead; x.bytes <= txTombstoneBytes {
		if !x.overflowed {
			err = public(tx.do.Expire(tx.ctx, t.topic.entry.Name, p.entry.Number, r.Key))
		}
		if !isTooLarge(err) {
			return true, err
		}
	}
	keys := x.keys
	x.keys, x.bytes, x.overflowed = nil, 0, true
	for p, keys := range keys {
		if err := p.deleteExpired(tx.ctx, keys, x.expiryCheck, tx.do.InTurn); err != nil {
			if errors.Is(err, store.ErrRowChanged) {
				x.conflict = err
			}
			return true, err
		}
	}
	return true, nil
}

// expiryConflictsMax is the number of conflicts after which deleteExpired leaves the remaining rows.
const expiryConflictsMax = 16

// deleteExpired deletes those of the rows that are still expired at the commit. It retries a failed
// commit in halves, so that a locked row does not hold up the others, and returns store.ErrRowChanged
// if conflicts have left some rows. Unless the caller has a turn, the turn of another transaction is a
// conflict, so that expiry does not starve a slow one.
func (p *Partition) deleteExpired(ctx context.Context, keys [][]byte, check expiryCheck, inTurn bool) (left error) {
	conflicts := 0
	for todo := [][][]byte{keys}; len(todo) > 0; {
		keys, todo = todo[len(todo)-1], todo[:len(todo)-1]
		err := p.tryDeleteExpired(ctx, keys, &check, inTurn)
		if errors.Is(err, store.ErrRowChanged) {
			conflicts++
		} else if err != nil && !isTooLarge(err) {
			return err
		}
		switch half := len(keys) / 2; {
		case err == nil:
		case conflicts == expiryConflictsMax:
			return err
		case half == 0:
			left = err
		default:
			todo = append(todo, keys[half:], keys[:half])
		}
	}
	return left
}

// tryDeleteExpired runs one transaction that reads the rows and deletes the expired ones.
func (p *Partition) tryDeleteExpired(ctx context.Context, keys [][]byte, check *expiryCheck, inTurn bool) (err error) {
	l, t := p.topic.log, &Table{topic: p.topic}
	do := l.updates.New()
	do.InTurn = inTurn
	do.View = func() (engine.Rows, error) { return l.committer.Rows(ctx, true) }
	defer func() { err = cmp.Or(err, l.mapError(do.EndReads(false))) }()
	for _, key := range keys {
		row, ok, err := do.Get(p.entry.At, key)
		if ok && check.expired(t, &row) {
			err = cmp.Or(err, do.Expire(ctx, p.topic.entry.Name, p.entry.Number, key))
		}
		if err != nil {
			return p.mapError(err)
		}
	}
	if do.Len() == 0 {
		return nil
	}
	if err := l.checkTurn(do); err != nil {
		return err
	}
	batches := l.updates.Batches()
	if err := batches.Add(do); err != nil {
		return public(err)
	}
	return batches.Store(func(list []*engine.Append, seen engine.Seen) error {
		_, err := l.committer.Commit(ctx, list, seen, nil)
		return l.mapError(err)
	})
}
