//go:build (386 || arm || mips || mipsle) && !leat_nocluster

package base

// The Pebble version that dragonboat pins does not compile where int has 32 bits, and dragonboat's 64-bit
// atomics are not aligned there. This undefined name makes the compiler's output give the remedy.
var _ = a_32_bit_platform_requires_the_build_tag_leat_nocluster
