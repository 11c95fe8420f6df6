package keyshape

import (
	"errors"
	"math"
)

// AppendFloat appends the IEEE 754 bits of a number with size bytes, changed so that they sort as the numbers do: a
// positive number gets its sign bit set, and a negative one has all bits inverted.
func AppendFloat(b []byte, n float64, size int) ([]byte, error) {
	if math.IsNaN(n) {
		return b, errors.New("NaN has no place in the order of numbers")
	}
	bits := math.Float64bits(n)
	if size == 4 {
		bits = uint64(math.Float32bits(float32(n)))
	}
	if n < 0 {
		return appendBigEndian(b, ^bits, size), nil
	}
	return appendBigEndian(b, bits|signBit(size), size), nil // also for -0, which equals 0
}

// DecodeFloat is the inverse of AppendFloat. b has 4 or 8 bytes.
func DecodeFloat(b []byte) float64 {
	bits, sign := bigEndian(b), signBit(len(b))
	if bits&sign == 0 {
		bits = ^bits
	} else {
		bits &^= sign
	}
	if len(b) == 4 {
		return float64(math.Float32frombits(uint32(bits)))
	}
	return math.Float64frombits(bits)
}
