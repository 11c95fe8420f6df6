package archive

import (
	"time"

	"github.com/leatlog/leat/internal/backup/bucket"
)

const (
	// thinObjectBytes is the lowest limit of a log object.
	thinObjectBytes = bucket.ThinObjectBytes
	// objectTime is how long the upload of a full log object should take.
	objectTime = 10 * time.Second
	// objectGrowth is the factor by which an object may exceed the recent uploads.
	objectGrowth = 16
)

// objectSize limits log objects to what the link has just carried. An upload that breaks starts again, so an object that is too
// large for its link fills it until it is abandoned.
// The zero value has the lowest limit.
type objectSize struct {
	bytes int
	// floor is the time of the last object that had the lowest limit. A smaller one would be no faster.
	floor time.Duration
}

func (s *objectSize) limit() int { return max(s.bytes, thinObjectBytes) }

// observe takes the upload of an object, with its failed attempts. total also counts the earlier objects of its backlog.
func (s *objectSize) observe(bytes, total int, took time.Duration) {
	if s.limit() == thinObjectBytes {
		s.floor = min(took, 2*objectTime)
	}
	fits, target := float64(s.limit()), max(objectTime, s.floor*5/4)
	if bytes >= s.limit() || took > target { // the time of other objects is mostly latency
		fits = float64(bytes) * float64(target) / float64(max(took, time.Millisecond))
	}
	s.bytes = int(min(fits, objectGrowth*float64(total), objectBytes))
}
