package store

import (
	"errors"
	"fmt"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/store/layout"
)

// The batches of an atomic group (Append.With) share one commit, so a crash leaves all or none.
// They must also become visible atomically: a reader that has seen one batch must find the others
// in their partitions. High watermarks advance one at a time, so Store.publishSeq acts as a
// seqlock: it is odd during publication, and HighWatermark waits until it is even. Without atomic
// groups, a read costs two extra loads of a value that rarely changes.

// ErrRefusedWith is the error of a batch that was rejected because another batch in its atomic
// group was.
var ErrRefusedWith = errors.New("another batch in the same atomic write was rejected")

// nextAtomicGroup splits off the first batch and the rest of its atomic group.
func nextAtomicGroup(appends []*Append) (group, rest []*Append) {
	if len(appends) == 0 {
		return nil, nil
	}
	n := 1 + appends[0].With
	return appends[:n], appends[n:]
}

// admitAtomicGroup reports whether all batches of a group can be appended, and rejects all of them
// otherwise. It does not check a group of one. Only the commit leader calls it.
func admitAtomicGroup(group []*Append) bool {
	if len(group) == 1 {
		return true
	}
	for _, bad := range group {
		kind, _, idempotent, err := bad.inspect()
		if err == nil && (kind != layout.TxnNone || idempotent) {
			err = fmt.Errorf("%w: batch of producer %d cannot be part of an atomic write", recordbatch.ErrInvalidRecord, bad.Header.ProducerID)
		}
		if err == nil {
			continue
		}
		for _, a := range group {
			a.Err = ErrRefusedWith
		}
		bad.Err = err
		return false
	}
	return true
}
