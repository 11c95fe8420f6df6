package mirror

import "time"

// The intervals of a local Log, and the shortest ones of remote brokers.
const (
	heartbeatInterval = 3 * time.Second
	// watchInterval is the time between listings of the source's offsets.
	watchInterval = 5 * time.Second
	// surveyInterval is the time between surveys, unless a cursor is to resume.
	surveyInterval = 15 * time.Second
	// fetchWait is how long a Fetch waits for records. A partition that resumes can wait as long for the next one.
	fetchWait = 2 * time.Second
)

const (
	// idleSurveyInterval applies while nothing is copied.
	idleSurveyInterval = time.Minute
	// The bounds of the wait of a Fetch that follows an empty one.
	idleFetchWaitMin, idleFetchWaitMax = 5 * time.Second, 30 * time.Second
	// A request that names all partitions is repeated after partitionTime for each, up to sizedIntervalMax.
	partitionTime, sizedIntervalMax = 200 * time.Millisecond, 100 * time.Second
	// heartbeatIntervalMax ends a rebalance well within the five minutes for which a coordinator lets a new member wait.
	heartbeatIntervalMax = time.Minute
	// pollIntervalMax is below the default idle timeout of brokers.
	pollIntervalMax = 5 * time.Minute
)

// pace decides how often one side gets the requests that carry no records. The zero value is for a local Log, where they
// cost nothing.
type pace struct {
	isRemote bool
	least    time.Duration // Config.PollInterval
}

func (p pace) heartbeat() time.Duration {
	return min(max(heartbeatInterval, p.least), heartbeatIntervalMax)
}

// session is how long a mirror that has crashed keeps its successor waiting.
func (p pace) session() time.Duration { return 3*p.heartbeat() + time.Second }

// connIdle exceeds the other intervals, because a new connection costs more than a request.
func (p pace) connIdle() time.Duration { return 2*time.Minute + p.least }

func (p pace) idleFetchWait() time.Duration {
	if !p.isRemote {
		return fetchWait
	}
	return min(max(idleFetchWaitMin, p.least), idleFetchWaitMax)
}

// every returns the interval of requests that name all partitions, if that of a local Log is usual.
func (p pace) every(usual time.Duration, partitions int, isIdle bool) time.Duration {
	if !p.isRemote {
		return usual
	}
	if isIdle {
		usual = idleSurveyInterval
	}
	return max(usual, p.least, min(time.Duration(partitions)*partitionTime, sizedIntervalMax))
}
