package store

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/db"
	"github.com/leatlog/leat/internal/store/keys"
	"github.com/leatlog/leat/internal/store/layout"
)

// Verify reads every key and filter block, and checks every local batch. It calls segment once for each segment that the store
// references, and returns the size of the local batches. Unlike Scrub, it runs at full speed and stops at the first error.
func (s *Store) Verify(ctx context.Context, segment func(base.PartitionID, layout.Segment) error) (bytes int64, err error) {
	if err := s.BeginRead(); err != nil {
		return 0, err
	}
	defer s.EndRead()
	defer s.RecoverPanic("verifying", &err)
	files, err := s.TableFiles()
	if err != nil {
		return 0, err
	}
	for _, number := range files {
		if _, err := s.VerifyFilter(number); err != nil || ctx.Err() != nil {
			return 0, errors.Join(err, ctx.Err())
		}
	}
	it, err := s.NewDataIter(s.KV(), nil)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, s.ReadError("the keys", it.Close())) }()
	var last layout.Segment
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		if _, err = it.ValueAndErr(); err != nil || it.Key()[0] != keys.KindData {
			err = errors.Join(s.ReadError("the keys", err), ctx.Err())
			continue
		}
		id := keys.EntryPartition(it.Key())
		if ref, remote := it.RemoteRef(); remote {
			if ref.Segment != last {
				last, err = ref.Segment, segment(id, ref.Segment)
			}
			continue
		}
		var b []byte
		b, err = it.Batch()
		if err == nil {
			_, err = recordbatch.Verify(b)
		}
		bytes += int64(len(b))
		if err != nil {
			return bytes, fmt.Errorf("partition %d: %w", id, readError(keys.EntryOffset(it.Key()), err, id))
		}
		err = ctx.Err()
	}
	return bytes, err
}

// Digest hashes every key and value, and the batches in the value log, for tests that compare two stores. It leaves out
// the named settings, and those that concern only one directory.
func (s *Store) Digest(except ...string) (sum [sha256.Size]byte, err error) {
	if err := s.BeginRead(); err != nil {
		return sum, err
	}
	defer s.EndRead()
	it, err := s.NewDataIter(s.KV(), nil)
	if err != nil {
		return sum, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	h, except := contentHash{sha256.New()}, append(except, db.TapSetting, scrubSetting, db.GarbageSetting)
	for ok := it.First(); ok; ok = it.Next() {
		kind := it.Key()[0]
		if (kind == keys.KindMeta || kind == keys.KindMetaCopy) && slices.Contains(except, string(it.Key()[1:])) {
			continue
		}
		read := it.ValueAndErr
		if _, remote := it.RemoteRef(); kind == keys.KindData && !remote {
			read = it.Batch
		}
		v, err := read() // last, because each read invalidates the previous value
		if err != nil {
			return sum, err
		}
		h.bytes(it.Key())
		h.bytes(v)
	}
	return [sha256.Size]byte(h.Sum(nil)), nil
}
