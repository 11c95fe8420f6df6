//go:build 386 || arm || mips || mipsle

package saved

// The Pebble version that dragonboat pins does not compile where int has 32 bits, and dragonboat's 64-bit
// atomics are not aligned there. This undefined name makes the compiler's output give the cause. It is here because
// exactly the programs with dragonboat build this package, and it has no dependency that could fail first.
var _ = the_package_replication_requires_a_64_bit_platform
