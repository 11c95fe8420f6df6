package mirror

import (
	"slices"
	"strconv"
	"strings"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/recordbatch"
)

// OriginHeader is the key of the header that each mirror appends to a record. Its value is TOPICID/PARTITION/OFFSET,
// the record's place in the mirror's source. Together with the timestamp, it identifies duplicates.
const OriginHeader = "leat-origin"

// originPrefix returns the origin of a partition's records, without their offsets.
func originPrefix(topicID string, partition int32) string {
	return topicID + "/" + strconv.Itoa(int(partition)) + "/"
}

// place is the position of a record in a topic.
type place struct {
	partition int32
	offset    int64
}

// placeIn returns where a record with these headers has been in a topic. ok is false if it has not been there.
func placeIn(headers []leat.Header, topicID string) (_ place, ok bool) {
	for _, h := range slices.Backward(headers) {
		if n := len(topicID); h.Key == OriginHeader && len(h.Value) > n && h.Value[n] == '/' && string(h.Value[:n]) == topicID {
			first, second, _ := strings.Cut(string(h.Value[n+1:]), "/")
			partition, err1 := strconv.ParseUint(first, 10, 31)
			offset, err2 := strconv.ParseUint(second, 10, 63)
			if err1 == nil && err2 == nil {
				return place{int32(partition), int64(offset)}, true
			}
		}
	}
	return place{}, false
}

// withOrigins returns headers with the origin headers of the source record, in case Map has removed them.
func withOrigins(headers, source []leat.Header) []leat.Header {
	isOrigin := func(h leat.Header) bool { return h.Key == OriginHeader }
	if !slices.ContainsFunc(source, isOrigin) {
		return headers
	}
	headers = slices.DeleteFunc(slices.Clone(headers), isOrigin)
	for _, h := range source {
		if isOrigin(h) {
			headers = append(headers, h)
		}
	}
	return headers
}

// originOf returns the source offset of a copy. ok is false unless the last mirror read it from the partition with the prefix.
func originOf(r *recordbatch.Record, prefix string) (offset int64, ok bool) {
	headers, err := r.Headers(nil)
	if err != nil || len(headers) == 0 || headers[len(headers)-1].Key != OriginHeader {
		return 0, false
	}
	digits, ok := strings.CutPrefix(string(headers[len(headers)-1].Value), prefix)
	offset, err = strconv.ParseInt(digits, 10, 64)
	return offset, ok && err == nil && offset >= 0
}
