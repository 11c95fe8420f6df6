package openfiles

// unlimited is the value of Limit when the system has no limit or a higher one.
const unlimited = 1 << 20

// maxTables is the number of sstables kept open if the limit allows.
const maxTables = 4096

// Tables returns the number of sstables that a database may keep open.
func Tables() int { return tables(Limit()) }

func tables(limit int) int { return min(limit/4, maxTables) }

// Reserved returns the number of descriptors that listeners leave to the rest of the process. With
// a low limit, that is half of the limit.
func Reserved() int { return reserved(Limit()) }

func reserved(limit int) int { return tables(limit) + uncached(limit) }

// uncached returns the number of descriptors that neither listeners nor caches take.
func uncached(limit int) int { return min(limit/4, 256) }

// IsScarce reports whether a new descriptor is one of the last of the process, which a cache must not keep. Unix assigns
// the lowest free descriptor.
func IsScarce(fd uintptr) bool {
	limit := Limit()
	return fd >= uintptr(limit-uncached(limit))
}
