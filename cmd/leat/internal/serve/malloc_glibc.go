//go:build linux && cgo

package serve

/*
#include <malloc.h>

static void tune(void) {
#ifdef __GLIBC__
	mallopt(M_ARENA_MAX, 2);
	mallopt(M_MMAP_THRESHOLD, 4 << 20);
	mallopt(M_TRIM_THRESHOLD, 4 << 20);
#endif
}
*/
import "C"

// tuneMalloc limits how much freed Pebble memory glibc retains: memtables, and cache blocks as
// large as record batches. By default glibc has eight arenas per processor, and once a memtable has
// been freed it trims each arena only above 32 MiB. Under load that leaves 100 MiB or more unused.
func tuneMalloc() { C.tune() }
