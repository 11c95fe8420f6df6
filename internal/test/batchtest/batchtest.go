// Package batchtest builds and decodes record batches for tests.
package batchtest

import (
	"testing"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
)

// New returns a sealed batch of the records that add appends.
func New(t testing.TB, o recordbatch.FinishOptions, add func(b *recordbatch.Builder) error) []byte {
	t.Helper()
	var b recordbatch.Builder
	if err := add(&b); err != nil {
		t.Fatalf("append record to batch: %v", err)
	}
	batch, err := b.Finish(o)
	if err != nil {
		t.Fatalf("sealing the batch: %v", err)
	}
	return batch
}

// OfValues returns a sealed batch with a record for each value, all with the timestamp ms.
func OfValues(t testing.TB, o recordbatch.FinishOptions, ms int64, values ...string) []byte {
	t.Helper()
	return New(t, o, func(b *recordbatch.Builder) error {
		for _, v := range values {
			if err := b.Append(ms, nil, []byte(v), nil); err != nil {
				return err
			}
		}
		return nil
	})
}

// Values returns the values of the records in batches, starting at offset from. A checksum mismatch
// fails the test.
func Values(t testing.TB, batches [][]byte, from base.Offset) (values []string) {
	t.Helper()
	for _, b := range batches {
		if _, err := recordbatch.Verify(b); err != nil {
			t.Fatalf("verify batch: %v", err)
		}
		var it recordbatch.Iterator
		if err := it.Reset(b, nil); err != nil {
			t.Fatalf("decode batch: %v", err)
		}
		for it.Next() {
			if r := it.Record(); r.Offset >= from {
				values = append(values, string(r.Value))
			}
		}
		if err := it.Err(); err != nil {
			t.Fatalf("decode records: %v", err)
		}
	}
	return values
}
