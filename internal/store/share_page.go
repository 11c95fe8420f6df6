package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/binfmt"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/store/keys"
)

// A page carries keys of a share snapshot to a backup, in order. A value may continue in the next page.
// Numbers are uvarints, and a string follows its length:
//
//	for each key: index of the share partition | string key | bytes of the value that remain after
//	              this part | string part of the value
//	1 byte: 1 in the last page, else 0 | CRC-32C of the bytes before it, 4 bytes

const sharePageTrailerLen = 1 + 4

var (
	errSharePosition = errors.New("position is outside the snapshot of the share partitions")
	errSharePage     = fmt.Errorf("%w: malformed page of share partitions", ErrCorrupt)
)

// SharePosition is where a page starts. The zero value is the start of a snapshot.
type SharePosition struct {
	// Share is an index in the result of PinShares.
	Share int `json:"share"`
	// Key is at or below the page's first key. Skip is the length of that key's value in earlier pages.
	Key  []byte `json:"key"`
	Skip int    `json:"skip"`
}

// appendShareKeys appends the keys of one share partition to a page. full reports that some did not fit.
func (s *Store) appendShareKeys(page []byte, db pebble.Reader, prefix []byte, from SharePosition, maxBytes int) (_ []byte, full bool, err error) {
	if from.Skip < 0 || bytes.Compare(from.Key, queue.KeysEnd()) >= 0 {
		return nil, false, errSharePosition
	}
	x := Share{prefix: prefix}
	err = s.iterateShares(db, x.key(from.Key), x.key(queue.KeysEnd()), func(it *pebble.Iterator) error {
		for ok := it.First(); ok; ok = it.Next() {
			if full = len(page) >= maxBytes; full {
				break
			}
			value, err := it.ValueAndErr()
			if err != nil {
				return s.readError("a share partition", err)
			}
			if from.Skip > len(value) {
				return errSharePosition
			}
			value, from.Skip = value[from.Skip:], 0
			n := min(len(value), maxBytes-len(page))
			page = binfmt.AppendBytes(binfmt.AppendUvarints(page, uint64(from.Share)), it.Key()[len(prefix):])
			page = binfmt.AppendBytes(binfmt.AppendUvarints(page, uint64(len(value)-n)), value[:n])
			if full = n < len(value); full {
				break
			}
		}
		return nil
	})
	return page, full, err
}

func finishSharePage(page []byte, last bool) []byte {
	page = append(page, byte(flagNumber(last)))
	return binary.BigEndian.AppendUint32(page, crc32.Checksum(page, castagnoli))
}

// ShareTarget is where a ShareCopier stores a share partition. With Partition 0 it is discarded.
type ShareTarget struct {
	Partition base.PartitionID
	Group     string
}

// ShareCopier writes the pages of one share snapshot to a backup's store. It holds one page and one value
// in memory. It is not safe for concurrent use, but those of different snapshots may run concurrently.
type ShareCopier struct {
	s       *Store
	targets []ShareTarget
	next    SharePosition
	value   []byte // the first next.Skip bytes of the value of next.Key
}

// ClearShares prepares a backup's store for ShareCopiers: it enables share groups, and removes all share
// partitions without reading them.
func (s *Store) ClearShares() error {
	if !s.HasShares() {
		return s.EnableShares()
	}
	if err := s.beginRead(); err != nil {
		return err
	}
	defer s.endRead()
	return errors.Join(s.excise([]byte{keys.KindShare}, []byte{keys.KindShare + 1}), s.diskErr())
}

// NewShareCopier returns a ShareCopier, given a target for each share partition of the snapshot.
func (s *Store) NewShareCopier(targets []ShareTarget) *ShareCopier {
	return &ShareCopier{s: s, targets: targets}
}

// Next returns the position of the next page. It is valid until the next call of Add.
func (c *ShareCopier) Next() SharePosition { return c.next }

// Add verifies and writes the page at Next, and reports whether it was the last. The keys become durable
// with the store's next Update. After an error the ShareCopier must not be used.
func (c *ShareCopier) Add(page []byte) (last bool, err error) {
	n := len(page) - sharePageTrailerLen
	if n <= 0 || page[n] > 1 || binary.BigEndian.Uint32(page[n+1:]) != crc32.Checksum(page[:n+1], castagnoli) {
		return false, errSharePage
	}
	if err := c.s.beginRead(); err != nil {
		return false, err
	}
	defer c.s.endRead()
	last = page[n] == 1
	err = c.s.writeDirectly(false, func(b *pebble.Batch) error {
		for d := binfmt.NewDecoder(page[:n]); d.Len() > 0; {
			share, key, left, part := int(d.UvarintUpTo(math.MaxInt32)), d.Bytes(), d.UvarintUpTo(math.MaxInt64), d.Bytes()
			if d.Failed() || len(part) == 0 || !c.continues(share, key) {
				return errSharePage
			}
			c.value = append(c.value[:c.next.Skip], part...)
			if c.next = (SharePosition{share, append(c.next.Key[:0], key...), len(c.value)}); left > 0 {
				continue
			}
			c.next.Key, c.next.Skip = append(c.next.Key, 0), 0
			if to := c.targets[share]; to.Partition != 0 {
				if err := b.Set(append(keys.Share(to.Partition, to.Group), key...), c.value, nil); err != nil {
					return err
				}
			}
		}
		if last && (c.next.Share != len(c.targets)-1 || c.next.Skip > 0) {
			return errSharePage
		}
		return nil
	})
	return last, err
}

// continues reports whether a key may be the next one. Each share partition starts with its head.
func (c *ShareCopier) continues(share int, key []byte) bool {
	switch next, head := c.next, bytes.Equal(key, queue.HeadKey()); {
	case share >= len(c.targets) || bytes.Compare(key, queue.KeysEnd()) >= 0:
		return false
	case next.Key == nil:
		return share == 0 && head
	case next.Skip > 0:
		return share == next.Share && bytes.Equal(key, next.Key)
	default:
		return share == next.Share && bytes.Compare(key, next.Key) >= 0 || share == next.Share+1 && head
	}
}
