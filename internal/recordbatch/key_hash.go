package recordbatch

import "encoding/binary"

// The constants of MurmurHash2, with the seed that Kafka's clients use. murmurFactor * murmurInverse is 1.
const murmurSeed, murmurFactor, murmurInverse = 0x9747b28c, 0x5bd1e995, 0xe59b19bd

// KeyHash is the murmur2 hash of a key before its final mixing. Keys with the same KeyHash are in the same partition, for
// any number of partitions.
type KeyHash uint32

// HashKey returns the hash of a key.
func HashKey(key []byte) KeyHash { return KeyHash(absorb(murmurSeed^uint32(len(key)), key)) }

// absorb adds bytes to the state of a hash.
func absorb(h uint32, b []byte) uint32 {
	for ; len(b) >= 4; b = b[4:] {
		k := binary.LittleEndian.Uint32(b) * murmurFactor
		k ^= k >> 24
		h = h*murmurFactor ^ k*murmurFactor
	}
	switch len(b) {
	case 3:
		h ^= uint32(b[2]) << 16
		fallthrough
	case 2:
		h ^= uint32(b[1]) << 8
		fallthrough
	case 1:
		h ^= uint32(b[0])
		h *= murmurFactor
	}
	return h
}

// murmur2 is the hash of Kafka's default partitioner.
func murmur2(b []byte) uint32 {
	h := uint32(HashKey(b))
	h ^= h >> 13
	h *= murmurFactor
	h ^= h >> 15
	return h
}

// RouteBytes is the length of a route. Wherever it starts, it contains one whole block of the hash.
const RouteBytes = 7

// AppendRoute appends RouteBytes to a key, so that the result has the hash h.
//
// The hash takes a key in blocks of four bytes, and then a shorter tail. The route is zero except for the last whole block.
// Each step of the hash is a bijection, so running the steps backwards from h gives the only block that leads there.
func (h KeyHash) AppendRoute(key []byte) []byte {
	key = append(key, make([]byte, RouteBytes)...)
	tail := len(key) % 4
	block := len(key) - tail - 4
	before := absorb(murmurSeed^uint32(len(key)), key[:block])
	after := uint32(h)
	if tail > 0 {
		after *= murmurInverse
	}
	k := (after ^ before*murmurFactor) * murmurInverse
	k ^= k >> 24
	binary.LittleEndian.PutUint32(key[block:], k*murmurInverse)
	return key
}
