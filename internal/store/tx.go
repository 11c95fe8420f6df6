package store

import (
	"errors"
	"fmt"
	"runtime/debug"

	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

// Set durably writes one setting.
func (s *Store) Set(name string, value []byte) error {
	return s.Update(func(tx *Tx) error { return tx.Set(name, value) })
}

// Tx is an atomic change to settings and partitions.
type Tx struct {
	s         *Store
	b         *kv.Batch
	ordered   []func()
	published []func()
}

// Update runs fn, commits its changes atomically, and returns when they are durable. fn runs
// exclusively: no append or other Update comes between its reads and writes. It must be short and
// must not call Append or Update. If fn returns an error or panics, its changes are discarded; its
// error is returned unchanged.
func (s *Store) Update(fn func(tx *Tx) error) error {
	tx := &Tx{s: s}
	return s.commit(&task{
		wake:   make(chan signal, 1),
		update: true,
		build: func(b *kv.Batch) error {
			tx.b = s.KV().NewBatch()
			err := tx.run(fn)
			if err == nil && !tx.b.Empty() {
				err = b.Apply(tx.b)
			}
			if err == nil {
				for _, f := range tx.ordered {
					f()
				}
			}
			return errors.Join(err, tx.b.Close())
		},
		hooks: storetype.AppendHooks{Published: func() {
			for _, f := range tx.published {
				f()
			}
		}},
	})
}

// run calls fn and converts a panic to an error, so that the other tasks in the commit are
// unaffected.
func (tx *Tx) run(fn func(tx *Tx) error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("panic in store update: %v\n%s", r, debug.Stack())
		}
	}()
	return fn(tx)
}

// Get returns the setting of the given name.
func (tx *Tx) Get(name string) (value []byte, ok bool, err error) { return tx.s.Get(name) }

// Set writes a setting.
func (tx *Tx) Set(name string, value []byte) error { return db.SetSetting(tx.b, name, value) }

// Delete removes a setting.
func (tx *Tx) Delete(name string) error { return db.DeleteSetting(tx.b, name) }

// OnDurable runs fn once the change is durable, before Update returns and
// before any later change is durable.
func (tx *Tx) OnDurable(fn func()) { tx.published = append(tx.published, fn) }

// DropPartition removes a partition and all its data. Later appends and reads return
// ErrPartitionDropped, and the ID must not be reused. It returns ErrReplicated for a replicated
// partition, which only its shard may remove.
func (tx *Tx) DropPartition(p *Partition) error {
	if p.sh != nil {
		return ErrReplicated
	}
	for _, kind := range tx.s.kinds() {
		if err := tx.b.DeleteRange(keys.Partition(kind, p.id), keys.Partition(kind, p.id+1)); err != nil {
			return err
		}
	}
	tx.ordered = append(tx.ordered, func() {
		p.app.dropped = true
		p.leaving.Store(true)
		tx.s.held.releaseAll(p.id)
	})
	tx.OnDurable(func() {
		p.mu.Lock()
		p.dropped = true
		p.tail = tailRing{}
		p.wakeLocked()
		p.mu.Unlock()
		tx.s.AddGarbage(p.id, p.SizeBytes(), p.HighWatermark()+1, 0)
		tx.s.Forget(p)
	})
	return nil
}
