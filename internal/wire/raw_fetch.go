package wire

import "github.com/twmb/franz-go/pkg/kmsg"

// rawFetchTag is a leat-specific tagged field of Fetch, without a value. It says that the client makes a backup, and
// needs every batch as it is stored, including those of Updates that have not committed. Other implementations skip it.
const rawFetchTag = 1<<20 + 8

// SetRawFetch marks a Fetch request as that of a backup.
func SetRawFetch(req *kmsg.FetchRequest) { req.UnknownTags.Set(rawFetchTag, nil) }

// IsRawFetch reports whether a Fetch request is that of a backup.
func IsRawFetch(req *kmsg.FetchRequest) (is bool) {
	req.UnknownTags.Each(func(tag uint32, _ []byte) { is = is || tag == rawFetchTag })
	return is
}
