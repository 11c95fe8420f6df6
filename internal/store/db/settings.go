package db

import (
	"bytes"
	"cmp"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/kv"
)

// Get returns a setting of the node.
func (db *DB) Get(name string) (value []byte, ok bool, err error) {
	if err := db.BeginRead(); err != nil {
		return nil, false, err
	}
	defer db.EndRead()
	return db.GetKey(keys.Meta(name))
}

// Scan calls fn for each setting whose name begins with prefix, in name order. fn may retain the
// value.
func (db *DB) Scan(prefix string, fn func(name string, value []byte) error) (err error) {
	if err := db.BeginRead(); err != nil {
		return err
	}
	defer db.EndRead()
	defer db.RecoverPanic("reading settings", &err)
	it, err := db.kv.NewIter(&pebble.IterOptions{LowerBound: keys.Meta(prefix), UpperBound: keys.Meta(prefix + "\xff")})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.ValueAndErr()
		if err != nil {
			return db.ReadError("settings", err)
		}
		if err := fn(string(it.Key()[1:]), append([]byte(nil), v...)); err != nil {
			return err
		}
	}
	return db.ReadError("settings", it.Error())
}

// SetSetting writes a setting and its copy.
func SetSetting(b *kv.Batch, name string, value []byte) error {
	key := keys.Meta(name)
	if err := b.Set(key, value); err != nil {
		return err
	}
	key[0] = keys.KindMetaCopy
	return b.Set(key, value)
}

// DeleteSetting removes a setting and its copy.
func DeleteSetting(b *kv.Batch, name string) error {
	key := keys.Meta(name)
	if err := b.Delete(key); err != nil {
		return err
	}
	key[0] = keys.KindMetaCopy
	return b.Delete(key)
}

// setting is a setting or its copy, without the key kind.
type setting struct{ name, value []byte }

// settings reads all settings of one key kind.
func (db *DB) settings(kind byte) (all []setting, err error) {
	defer db.RecoverPanic("reading settings", &err)
	it, err := db.kv.NewIter(&pebble.IterOptions{LowerBound: []byte{kind}, UpperBound: []byte{kind + 1}})
	if err != nil {
		return nil, db.ReadError("settings", err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		v, err := it.ValueAndErr()
		if err != nil {
			return nil, errors.Join(db.ReadError("settings", err), it.Close())
		}
		all = append(all, setting{bytes.Clone(it.Key()[1:]), bytes.Clone(v)})
	}
	return all, db.ReadError("settings", it.Close())
}

// syncSettingsCopy makes the copy equal to the settings, which a version that does not maintain the copy may have changed.
func (db *DB) syncSettingsCopy() error {
	from, err := db.settings(keys.KindMeta)
	copied, failed := db.settings(keys.KindMetaCopy)
	if err := cmp.Or(err, failed); err != nil || equalSettings(from, copied) {
		return err
	}
	format := slices.IndexFunc(from, func(v setting) bool { return string(v.name) == FormatKey })
	if format < 0 || readableFormat(from[format].value) != nil {
		return nil // checkFormat rejects this directory, so leave it unchanged
	}
	const to = keys.KindMetaCopy
	return db.WriteDirectly(true, func(b *kv.Batch) error {
		if err := b.DeleteRange([]byte{to}, []byte{to + 1}); err != nil {
			return err
		}
		for _, v := range from {
			if err := b.Set(append([]byte{to}, v.name...), v.value); err != nil {
				return err
			}
		}
		return nil
	})
}

func equalSettings(a, b []setting) bool {
	if len(a) != len(b) {
		return false
	}
	for i := range a {
		if !bytes.Equal(a[i].name, b[i].name) || !bytes.Equal(a[i].value, b[i].value) {
			return false
		}
	}
	return true
}
