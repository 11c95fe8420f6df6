package streamkey

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"math"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/keyshape"
)

const (
	versionBytes = 8
	suffixBytes  = versionBytes + recordbatch.RouteBytes
	signBit      = 1 << 63
	// markerPrefix keeps a partition's markers together. Each call looks for one, and so finds their few blocks in the cache.
	markerPrefix = "deleted:"
	// markerKeyBytes counts the prefix, the digest in hexadecimal, the end of that string, and the suffix.
	markerKeyBytes = len(markerPrefix) + 2*sha256.Size + 2 + suffixBytes
)

// Stream makes the keys of one stream's rows.
type Stream struct {
	prefix []byte // of the keys of its events
	name   []byte // what the route and the marker are computed from
	hash   recordbatch.KeyHash
}

// Key returns the key of a version's row.
func (s Stream) Key(version int64) []byte { return s.hash.AppendRoute(withVersion(s.prefix, version)) }

// Bounds returns the range [from, to) of the keys of a version and all later ones.
func (s Stream) Bounds(version int64) (from, to []byte) {
	return withVersion(s.prefix, version), withVersion(s.prefix, math.MaxInt64)
}

// MarkerKey returns the key of the stream's marker.
func (s Stream) MarkerKey() []byte {
	digest := sha256.Sum256(s.name)
	text := hex.AppendEncode(append(make([]byte, 0, markerKeyBytes), markerPrefix...), digest[:])
	prefix := keyshape.AppendString(make([]byte, 0, markerKeyBytes), text)
	return s.hash.AppendRoute(withVersion(prefix, 0))
}

// withVersion returns a copy of a prefix with a version, and with capacity for a route.
func withVersion(prefix []byte, version int64) []byte {
	key := append(make([]byte, 0, len(prefix)+suffixBytes), prefix...)
	return binary.BigEndian.AppendUint64(key, uint64(version)^signBit)
}

// Version returns the version in a row's key, which is 0 for a marker. It is negative if the key is too short.
func Version(row []byte) int64 {
	if len(row) < suffixBytes {
		return -1
	}
	return int64(binary.BigEndian.Uint64(row[len(row)-suffixBytes:]) ^ signBit)
}

// Prefix returns the part of a row's key that all events of its stream share.
func Prefix(row []byte) []byte { return row[:max(0, len(row)-suffixBytes)] }

// IsMarker reports whether a key is that of a marker.
func IsMarker(row []byte) bool { return len(row) == markerKeyBytes && Version(row) == 0 }

// FillerKey returns the key of the tombstone that takes the place of a repeated record. It is in the same partition, has no row,
// and does not contain the stream's key.
func FillerKey(repeated []byte) []byte {
	return recordbatch.HashKey(repeated).AppendRoute(withVersion(nil, 0))
}
