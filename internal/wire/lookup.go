package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// lookupTag is a leat-specific tagged field of Fetch, without a value. It says that the client wants only the first
// record from the fetch offset on. Other implementations skip it, and return the whole batch.
const lookupTag = 1 << 20

// SetLookup marks a Fetch request as a lookup of one record.
func SetLookup(req *kmsg.FetchRequest) { req.UnknownTags.Set(lookupTag, nil) }

// IsLookup reports whether a Fetch request is a lookup of one record.
func IsLookup(req *kmsg.FetchRequest) (is bool) {
	req.UnknownTags.Each(func(tag uint32, _ []byte) { is = is || tag == lookupTag })
	return is
}
