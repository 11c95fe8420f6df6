// Package queueapi defines the requests with which leat's tools operate on jobs, queues and schedules, and which Kafka's
// protocol lacks. Any broker serves them.
//
// A [Request] and its [Response] are JSON in a tagged field of DescribeShareGroupOffsets, without groups. Other
// implementations skip the field. Times are Unix milliseconds, or -1.
package queueapi

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/queue"
	"github.com/leatlog/leat/internal/recordbatch"
)

const (
	tag = 1<<20 + 17
	// requestBytesMax limits a Request, and so the memory for decoding it.
	requestBytesMax = 256 << 10
)

// LimitMax is the highest Request.Limit.
const LimitMax = 1000

// States are the states that can be listed, in the order of a listing of all. Those that need attention come first.
var States = []queue.State{queue.InFlight, queue.Retrying, queue.Dead, queue.Blocked, queue.Scheduled, queue.Ready}

// Op is the operation of a Request.
type Op string

// The operations, and the fields of Request that they use.
const (
	ListJobs       Op = "list-jobs"       // Group, State, Page, Limit
	RunJob         Op = "run-job"         // Group, Job
	RescheduleJob  Op = "reschedule-job"  // Group, Job, At
	CancelJob      Op = "cancel-job"      // Group, Job
	RunJobs        Op = "run-jobs"        // Group, State, Key, Typed, All, Page
	CancelJobs     Op = "cancel-jobs"     // the same
	DeleteQueue    Op = "delete-queue"    // Group
	DetachTopic    Op = "detach-topic"    // Group, Topic
	ListSchedules  Op = "list-schedules"  // Page
	SetSchedule    Op = "set-schedule"    // Schedule
	DeleteSchedule Op = "delete-schedule" // Schedule.Name
)

// Request is a call of the Log's method that corresponds to Op.
type Request struct {
	Op       Op          `json:"op"`
	Group    string      `json:"group,omitempty"`
	State    queue.State `json:"state,omitempty"`
	Page     string      `json:"page,omitempty"` // the Next of the previous Response
	Limit    int         `json:"limit,omitempty"`
	Key      []byte      `json:"key,omitzero"`    // nil differs from empty
	Typed    bool        `json:"typed,omitempty"` // Key is text, which each topic's key shape converts
	All      bool        `json:"all,omitempty"`
	Job      JobID       `json:"job,omitzero"`
	At       int64       `json:"at,omitempty"`
	Topic    string      `json:"topic,omitempty"`
	Schedule Schedule    `json:"schedule,omitzero"`
}

// Response is the result of a Request. With an error, it has what is known.
type Response struct {
	ErrorCode int16          `json:"error_code,omitempty"` // Kafka's
	Error     string         `json:"error,omitempty"`
	Jobs      []Job          `json:"jobs,omitempty"`
	Schedules []ScheduleInfo `json:"schedules,omitempty"`
	Omits     bool           `json:"omits,omitempty"` // the ACLs hide some schedules of this page
	Next      string         `json:"next,omitempty"`
	State     queue.State    `json:"state,omitempty"` // of the job, before the action
	Totals    Totals         `json:"totals,omitzero"` // of this page of RunJobs or CancelJobs
}

// JobID mirrors leat.JobID.
type JobID struct {
	Topic     string      `json:"topic"`
	Partition int32       `json:"partition"`
	Offset    base.Offset `json:"offset"`
	Dead      bool        `json:"dead,omitempty"`
}

func (id JobID) String() string { return fmt.Sprintf("%s:%d:%d", id.Topic, id.Partition, id.Offset) }

// Job corresponds to leat.JobInfo.
type Job struct {
	JobID
	State     queue.State                `json:"state"`
	Timestamp int64                      `json:"timestamp"`
	Key       []byte                     `json:"key"`
	Value     []byte                     `json:"value"`
	Headers   []recordbatch.RecordHeader `json:"headers"`
	Attempts  int                        `json:"attempts"`
	LastError string                     `json:"last_error"`
	Since     int64                      `json:"since"`
	NextRun   int64                      `json:"next_run"`
}

// Schedule mirrors leat.Schedule. Its JSON is also stored.
type Schedule struct {
	Name     string                     `json:"name"`
	Every    time.Duration              `json:"every_ns,omitempty"`
	Cron     string                     `json:"cron,omitempty"`
	TimeZone string                     `json:"time_zone,omitempty"`
	CatchUp  bool                       `json:"catch_up,omitempty"`
	Topic    string                     `json:"topic"`
	Key      []byte                     `json:"key"`
	Value    []byte                     `json:"value"`
	Headers  []recordbatch.RecordHeader `json:"headers,omitempty"`
}

// ScheduleInfo corresponds to leat.ScheduleInfo.
type ScheduleInfo struct {
	Schedule
	Last  int64  `json:"last"`
	Next  int64  `json:"next"`
	Error string `json:"error,omitempty"`
}

// Authorize returns an error unless the client may read and write the topics.
type Authorize func(read, write []string) error

// Operate serves a request. It calls authorize before it reads or changes anything in a topic.
type Operate func(ctx context.Context, req *Request, authorize Authorize) (Response, error)

// AllowAll is the Authorize of the program's own calls.
func AllowAll(_, _ []string) error { return nil }

// Set adds a Request or a Response to the tagged fields of its Kafka message.
func Set[T Request | Response](tags *kmsg.Tags, message *T) {
	b, _ := json.Marshal(message) // these types cannot fail
	tags.Set(tag, b)
}

// Get returns the message that Set has added, or nil if there is none.
func Get[T Request | Response](tags *kmsg.Tags) (message *T, err error) {
	tags.Each(func(key uint32, b []byte) {
		if key != tag {
			return
		}
		message = new(T)
		if _, request := any(message).(*Request); request && len(b) > requestBytesMax {
			err = fmt.Errorf("the request exceeds %d bytes", requestBytesMax)
		} else if json.Unmarshal(b, message) != nil {
			err = errors.New("the message about queues is malformed")
		}
	})
	return message, err
}
