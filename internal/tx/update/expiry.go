package update

import (
	"bytes"
	"cmp"
	"context"
	"errors"

	"github.com/leatlog/leat/internal/base/clockguard"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/table"
	"github.com/leatlog/leat/internal/topic/catalog"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/tx/txbuf"
)

// A transaction that finds an expired row deletes it in its own commit. Otherwise expiry would be a
// write that no validation sees: A reads a reservation and marks it paid, B finds it expired and unpaid
// and releases the stock, and both commit. With B's tombstone one of them conflicts, whatever their
// clocks say.
//
// The exception is a deadline that the clock has skipped, until the step is confirmed. No transaction that
// began after the step sees that row, and it returns if the clock is corrected.

const (
	// TombstoneBytesMax is how much of a transaction's size those tombstones may take, counting
	// tombstoneOverhead for each.
	TombstoneBytesMax = 32 << 10
	tombstoneOverhead = 16
)

// txExpiry is a transaction's state for expired rows.
type txExpiry struct {
	table.ExpiryCheck
	keys  map[*catalog.Partition][][]byte // of the expired rows found since the last overflow
	bytes int                             // of their tombstones
	// overflowed is set once the tombstones have not fit. The rows are then deleted in separate commits,
	// so this attempt conflicts, and the next one finds few enough.
	overflowed bool
	// conflict is set if such a commit has conflicted. The attempt is then repeated, whatever the function
	// makes of the error.
	conflict error
}

// next returns the check for the attempt after this one. After an overflow it keeps the time: rows may
// expire so fast that every attempt with a later time would find too many.
func (x *txExpiry) next() table.ExpiryCheck {
	if x.overflowed && x.conflict == nil {
		return x.ExpiryCheck
	}
	return table.ExpiryCheck{}
}

// StartExpiryCheck fixes the time against which the transaction checks rows. It must precede its snapshot.
func (tx *Tx) StartExpiryCheck() { tx.expiry.Start(tx.runner.Tables) }

// hideExpired reports whether a row that the transaction has read is expired, and if so deletes it
// unless the transaction is read-only.
func (tx *Tx) hideExpired(t *table.Table, r *txbuf.Row) (expired bool, err error) {
	x := &tx.expiry
	// A View cannot write, and no transaction can write to an aggregate. A row that has expired only through an unconfirmed
	// step of the clock returns if the clock is corrected. In these cases the row is hidden, but not deleted.
	if expired := x.Expired(t, &r.Row); !expired || tx.readOnly || t.Topic.Config().Aggregate || x.Unconfirmed(t, &r.Row) {
		return expired, nil
	}
	p := t.Topic.Partitions()[r.Partition]
	if r.Offset < 0 || tx.buf.WroteSince(0, p.At, r.Key) {
		// The transaction has written this key itself, perhaps after the scan that returned r began. A tombstone would
		// then delete the new value, so the latest version decides.
		if latest, ok, err := tx.buf.Get(p.At, r.Key); err != nil || !ok || !x.Expired(t, &latest) {
			return true, p.MapError(err)
		}
		return true, tx.buf.Expire(tx.ctx, t.Topic.Name, p.Number, r.Key)
	}
	if x.keys == nil {
		x.keys = make(map[*catalog.Partition][][]byte)
	}
	x.keys[p] = append(x.keys[p], bytes.Clone(r.Key)) // the row's key shares memory with its value
	x.bytes += len(r.Key) + tombstoneOverhead
	if x.bytes <= TombstoneBytesMax {
		if !x.overflowed {
			err = tx.buf.Expire(tx.ctx, t.Topic.Name, p.Number, r.Key)
		}
		if !produce.IsTooLarge(err) {
			return true, err
		}
	}
	// The tombstones no longer fit in the transaction, so separate commits delete the rows. That changes rows which
	// this attempt has read, and it will conflict. The next attempt finds fewer expired rows.
	keys := x.keys
	x.keys, x.bytes, x.overflowed = nil, 0, true
	for p, keys := range keys {
		if err := tx.runner.deleteExpired(tx.ctx, p, keys, x.ExpiryCheck, tx.buf.InTurn); err != nil {
			if errors.Is(err, storetype.ErrRowChanged) {
				x.conflict = err
			}
			return true, err
		}
	}
	return true, nil
}

// expiryConflictsMax is the number of conflicts after which deleteExpired leaves the remaining rows.
const expiryConflictsMax = 16

// DeleteExpired deletes those of a partition's rows that have expired at now; see deleteExpired.
func (r *Runner) DeleteExpired(ctx context.Context, p *catalog.Partition, keys [][]byte, now clockguard.Reading) error {
	return r.deleteExpired(ctx, p, keys, table.ExpiryCheckAt(now), false)
}

// deleteExpired deletes those of the rows that are still expired at the commit. It retries a failed
// commit in halves, so that a locked row does not hold up the others, and returns storetype.ErrRowChanged
// if conflicts have left some rows. Unless the caller has a turn, the turn of another transaction is a
// conflict, so that expiry does not starve a slow one.
func (r *Runner) deleteExpired(ctx context.Context, p *catalog.Partition, keys [][]byte, check table.ExpiryCheck, inTurn bool) (left error) {
	conflicts := 0
	for todo := [][][]byte{keys}; len(todo) > 0; {
		keys, todo = todo[len(todo)-1], todo[:len(todo)-1]
		err := r.tryDeleteExpired(ctx, p, keys, &check, inTurn)
		if errors.Is(err, storetype.ErrRowChanged) {
			conflicts++
		} else if err != nil && !produce.IsTooLarge(err) {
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
func (r *Runner) tryDeleteExpired(ctx context.Context, p *catalog.Partition, keys [][]byte, check *table.ExpiryCheck, inTurn bool) (err error) {
	t := r.Tables.Of(p.Topic)
	buf := r.Buffers.New()
	buf.InTurn = inTurn
	buf.View = func() (engine.Rows, error) { return r.Committer.Rows(ctx, true) }
	defer func() { err = cmp.Or(err, engine.MapError(buf.EndReads(false))) }()
	for _, key := range keys {
		row, ok, err := buf.Get(p.At, key)
		if ok && check.Expired(t, &row) && !check.Unconfirmed(t, &row) {
			err = cmp.Or(err, buf.Expire(ctx, p.Topic.Name, p.Number, key))
		}
		if err != nil {
			return p.MapError(err)
		}
	}
	if buf.Len() == 0 {
		return nil
	}
	if err := r.CheckTurn(buf); err != nil {
		return err
	}
	return commit(buf, nil, func(batches []*engine.Append, seen engine.Seen) error { return r.store(ctx, batches, seen) })
}
