package adminclient

// ResetKind selects the position to which a [Reset] moves a committed offset.
type ResetKind int

// The kinds of reset.
const (
	ToTime ResetKind = iota
	ToEarliest
	ToLatest
	ToOffset
	ShiftBy
)

// Reset is an offset reset.
type Reset struct {
	Kind ResetKind
	N    int64 // the offset of ToOffset, or the distance of ShiftBy
}

// Offset returns a partition's new offset, clamped to [start, end]. committed is negative if no
// offset is committed; ok is then false for ShiftBy. atTime, which only ToTime uses, is the first
// offset at or after the time, or negative if there is none.
func (r Reset) Offset(committed, start, end, atTime int64) (offset int64, ok bool) {
	switch {
	case r.Kind == ToEarliest:
		offset = start
	case r.Kind == ToLatest, r.Kind == ToTime && atTime < 0:
		offset = end
	case r.Kind == ToTime:
		offset = atTime
	case r.Kind == ToOffset:
		offset = r.N
	case committed < 0:
		return 0, false
	default:
		offset = committed + min(r.N, end-committed) // the sum must not overflow
	}
	return min(max(offset, start), end), true
}
