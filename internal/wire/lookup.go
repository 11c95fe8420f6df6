package wire

import (
	"encoding/binary"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/recordbatch"
)

// lookupTag is a leat-specific tagged field of Fetch, without a value. It says that the client wants only the first
// record from the fetch offset on, and accepts its Digest. Other implementations skip it, and return the whole batch.
// Some builds take the tag 1<<20 for a lookup without digests.
const lookupTag = 1<<20 + 1

// digestKey is the key of a digest, whose value is the checksum in big-endian order.
const digestKey = "\x00leat-digest"

// SetLookup marks a Fetch request as a lookup of one record.
func SetLookup(req *kmsg.FetchRequest) { req.UnknownTags.Set(lookupTag, nil) }

// IsLookup reports whether a Fetch request is a lookup of one record.
func IsLookup(req *kmsg.FetchRequest) (is bool) {
	req.UnknownTags.Each(func(tag uint32, _ []byte) { is = is || tag == lookupTag })
	return is
}

// Digest returns a short key and value that have the Checksum of a record's.
func Digest(timestamp int64, key, value []byte) (shortKey, shortValue []byte) {
	return []byte(digestKey), binary.BigEndian.AppendUint32(nil, Checksum(timestamp, key, value))
}

// Checksum returns the recordbatch.Checksum of a record, given the record or its Digest.
func Checksum(timestamp int64, key, value []byte) uint32 {
	if string(key) == digestKey && len(value) == 4 {
		return binary.BigEndian.Uint32(value)
	}
	return recordbatch.Checksum(timestamp, key, value)
}
