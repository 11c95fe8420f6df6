package cutlinks

import "time"

const (
	// scoreMax is for how long a link must be bad, at a stretch or in sum, until it counts as cut.
	scoreMax = 4 * time.Second
	// forgiveness is how many seconds without a bad sample remove one second from the score. Outages therefore add up
	// if they take more than 1.5 % of the time, and even the highest score is forgotten after about four minutes.
	forgiveness = 64
	// holdMin is the least time for which a link counts as cut after its last bad sample.
	holdMin = 15 * time.Second
)

// score decides from the bad samples of one link whether it counts as cut. The zero value is a link without any.
type score struct {
	bad       time.Duration // the score at lastBad
	lastBad   time.Time     // the end of the last bad sample
	longestUp time.Duration // the longest time between two bad samples since the score was 0
	cutUntil  time.Time
}

// at returns the score at a time after the last bad sample.
func (s *score) at(now time.Time) time.Duration { return max(0, s.bad-now.Sub(s.lastBad)/forgiveness) }

func (s *score) isCut(now time.Time) bool { return now.Before(s.cutUntil) }

// addBad records a bad sample.
func (s *score) addBad(began, ended time.Time) {
	before := s.at(began)
	if before == 0 {
		s.longestUp = 0
	} else {
		s.longestUp = max(s.longestUp, began.Sub(s.lastBad))
	}
	// The sample of a link to a remote node can take many seconds. It takes at least two samples to cut a link.
	s.bad = min(before+min(ended.Sub(began), scoreMax/2), scoreMax)
	s.lastBad = ended
	if s.bad < scoreMax && !s.isCut(began) {
		return
	}
	// A link that was simply down is trusted again after holdMin. One that fails for 2 s after every 16 s would then get
	// its leaders back just before each outage. So the cut also lasts for twice the longest time between two failures.
	s.bad = scoreMax
	s.cutUntil = ended.Add(min(holdMin+2*s.longestUp, forgiveness*scoreMax))
}
