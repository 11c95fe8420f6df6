//go:build 386 || arm || mips || mipsle

package base

// The Pebble version that dragonboat pins does not compile where int has 32 bits, and dragonboat's 64-bit
// atomics are not aligned there. This undefined name makes the compiler's output say so.
var _ = leat_requires_a_64_bit_platform
