package coordinator

import "iter"

// CommitBytesMax is the target size of a commit request, well below the coordinator's limit.
const CommitBytesMax = 256 << 10

// CommitParts splits list into requests of about CommitBytesMax.
func CommitParts(group string, list []OffsetCommit) iter.Seq[[]OffsetCommit] {
	return func(yield func([]OffsetCommit) bool) {
		for len(list) > 0 {
			n, size := 0, 0
			for n < len(list) && (n == 0 || size < CommitBytesMax) {
				size += len(group) + len(list[n].Topic) + len(list[n].Metadata) + 100
				n++
			}
			if !yield(list[:n]) {
				return
			}
			list = list[n:]
		}
	}
}

// UnknownGroup returns the error for a group that does not exist.
func UnknownGroup(group string) error {
	return &GroupError{Group: group, State: StateDead, Err: ErrGroupNotFound}
}
