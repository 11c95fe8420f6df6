//go:build linux && cgo

package memory

/*
#include <stdlib.h>
#ifdef __GLIBC__
#include <malloc.h>
#endif

static void trim(void) {
#ifdef __GLIBC__
	malloc_trim(0);
#endif
}
*/
import "C"

// trimMalloc returns the pages that Pebble has freed, which glibc would keep. It changes no setting of malloc.
func trimMalloc() { C.trim() }
