package leat

import (
	"context"
	"errors"
	"iter"

	"github.com/leatlog/leat/internal/table/jsoncodec"
)

// rowScanner scans one table, within a transaction or outside.
type rowScanner func(KeyRange) iter.Seq2[Record, error]

func (t *Table) scanner(ctx context.Context) rowScanner {
	return func(keys KeyRange) iter.Seq2[Record, error] { return t.Scan(ctx, keys) }
}

func (t *Table) scannerTx(tx *Tx) rowScanner {
	return func(keys KeyRange) iter.Seq2[Record, error] { return tx.Scan(t, keys) }
}

// rowKey returns the bytes under which the row for key is stored, or would be.
func (t *TypedTable[K, V]) rowKey(key K, scan rowScanner) ([]byte, error) {
	k, err := t.encodeKey(key)
	if err != nil {
		return nil, err
	}
	stored, err := t.spellings(k, scan)
	if len(stored) > 0 {
		k = stored[0]
	}
	return k, err
}

// spellings returns the stored keys that stand for an encoded key, starting with that key if it is stored. It reads and returns
// nothing for a key that has only one spelling, as nearly all have.
func (t *TypedTable[K, V]) spellings(key []byte, scan rowScanner) (stored [][]byte, _ error) {
	if t.topic.keys.json == nil {
		return nil, nil
	}
	for _, prefix := range jsoncodec.SpellingPrefixes(key) {
		found, err := scanSpellings(scan(KeyRange{From: prefix, To: Prefix(prefix).To, Reverse: true}), key)
		if err != nil {
			return nil, err
		}
		stored = append(stored, found...)
	}
	return stored, nil
}

func scanSpellings(rows iter.Seq2[Record, error], key []byte) (stored [][]byte, _ error) {
	for row, err := range rows {
		if err != nil {
			return nil, err
		}
		if jsoncodec.IsSpelling(row.Key, key) {
			stored = append(stored, row.Key)
		}
	}
	return stored, nil
}

var errForeignKey = errors.New("JSONCodec encodes this key differently, so Get and Delete would miss the row: " +
	"use the key type that wrote the row, or reach it through Untyped")

// checkScannedKey returns the result of decoding a row that a scan has found, or an error if its key would not lead back to
// the row. JSON has many texts for one value, and another client or key type may have chosen another.
func (t *TypedTopic[K, V]) checkScannedKey(r TypedRecord[K, V], err error) (TypedRecord[K, V], error) {
	if err != nil || t.keys.json == nil {
		return r, err
	}
	key, err := t.keys.Encode(r.Key)
	if err == nil && !jsoncodec.IsSpelling(r.Record.Key, key) {
		err = errForeignKey
	}
	if err != nil {
		return TypedRecord[K, V]{Record: r.Record}, newDecodeError(&r.Record, "key", err)
	}
	return r, nil
}

// decode decodes a row that tx has read. tx is nil outside a transaction.
func (t *TypedTable[K, V]) decode(tx *Tx, row Record) (TypedRecord[K, V], error) {
	if tx == nil || txOf(tx).ReadOnly() {
		return t.topic.Decode(row)
	}
	return t.topic.decodeWith(row, func(b []byte) (V, error) {
		value, whole := t.topic.values.decodeWhole(b)
		if whole {
			return value, nil
		}
		t.guardWriteBack(tx, &row)
		return t.topic.values.Decode(b)
	})
}

// guardWriteBack keeps tx from writing a row back without the members that the codec ignores.
func (t *TypedTable[K, V]) guardWriteBack(tx *Tx, row *Record) {
	if jsoncodec.MayHaveMembers(row.Value) {
		t.guardKey(tx, row.Key)
	}
}

// guardKey is guardWriteBack for a row whose value is not at hand.
func (t *TypedTable[K, V]) guardKey(tx *Tx, key []byte) {
	if !txOf(tx).ReadOnly() && t.topic.values.mayBeJSON() {
		txOf(tx).GuardRow(tableOf(t.table), key, t.topic.values.checkWriteBack)
	}
}
