package history

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// Never is the end time of an unfinished call.
const Never = time.Duration(math.MaxInt64)

// None is the committed offset of a partition that has no commit.
const None = int64(-1)

// Outcome is the result of a call as known to its client.
type Outcome uint8

// The outcomes.
const (
	Unknown Outcome = iota // may have taken effect, may take effect later, or never
	OK                     // took effect between start and end
	Failed                 // had no effect and never will
)

// String returns the outcome's name.
func (o Outcome) String() string {
	switch o {
	case OK:
		return "ok"
	case Failed:
		return "failed"
	}
	return "unknown"
}

// Partition names a partition. Topic is an incarnation, see [Incarnation].
type Partition struct {
	Topic  string
	Number int32
}

// String returns topic/number.
func (p Partition) String() string { return fmt.Sprintf("%s/%d", p.Topic, p.Number) }

// Incarnation returns the history's name for the n-th topic created under a name, counting from 0.
// Incarnation 0 is the name itself.
func Incarnation(topic string, n int) string {
	if n == 0 {
		return topic
	}
	return fmt.Sprintf("%s#%d", topic, n)
}

// topicName returns the name of the topic of an incarnation.
func topicName(incarnation string) string {
	name, _, _ := strings.Cut(incarnation, "#")
	return name
}

// Record is a record at its offset.
type Record struct {
	Offset int64
	Value  string
}

// String returns offset=value.
func (r Record) String() string { return fmt.Sprintf("%d=%s", r.Offset, r.Value) }

// Op is one client call.
type Op struct {
	Client     string
	Action     Action
	Start, End time.Duration // since the history began; End is Never while in progress
	Outcome    Outcome
	Result     Result // set if Outcome is OK
	Err        string // set for other outcomes
}

// Result is the result of a successful call.
type Result struct {
	// Offset is the first value's offset for Send, and the requested offset for EndOffset,
	// HighWatermark and Committed. For LookUp it is the topic's Number, or None if the topic does
	// not exist.
	Offset  int64
	Records []Record // for Read
}

// String formats the call and its times on one line.
func (o Op) String() string {
	var b strings.Builder
	end := "never"
	if o.End != Never {
		end = seconds(o.End)
	}
	fmt.Fprintf(&b, "[%s .. %s] %s: %s: %s", seconds(o.Start), end, o.Client, o.Action, o.Outcome)
	if o.Outcome == OK {
		b.WriteString(o.Action.result(o.Result))
	} else if o.Err != "" {
		fmt.Fprintf(&b, ": %s", o.Err)
	}
	return b.String()
}

func seconds(d time.Duration) string { return fmt.Sprintf("%.6fs", d.Seconds()) }
