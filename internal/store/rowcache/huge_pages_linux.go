package rowcache

import (
	"unsafe"

	"golang.org/x/sys/unix"
)

// wantHugePages requests 2 MiB pages for a large slice. Most systems provide them only on request,
// and Go does not request them.
func wantHugePages[T byte | uint64](s []T) {
	const page = 2 << 20
	if len(s)*int(unsafe.Sizeof(T(0))) < 2*page {
		return
	}
	b := unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(s))), len(s)*int(unsafe.Sizeof(s[0])))
	b = b[-uintptr(unsafe.Pointer(unsafe.SliceData(b)))%page:]
	b = b[:len(b)/page*page]
	if len(b) > 0 {
		_ = unix.Madvise(b, unix.MADV_HUGEPAGE) // only an optimization
	}
}
