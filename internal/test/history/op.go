package history

import (
	"fmt"
	"math"
	"strings"
	"time"
)

// Never is the end of a call that did not end.
const Never = time.Duration(math.MaxInt64)

// None is the committed offset of a partition without one.
const None = int64(-1)

// Outcome is what a client knows of its call.
type Outcome uint8

// The outcomes.
const (
	Unknown Outcome = iota // it may have happened, may happen yet, or never
	OK                     // it happened between begin and end
	Failed                 // it did not happen, and will not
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

// Incarnation returns the name by which a history knows the n-th topic of a
// name, from 0; the first has the name itself.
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

// Op is one call of a client.
type Op struct {
	Client     string
	Action     Action
	Start, End time.Duration // since the history began; End is Never while it runs
	Outcome    Outcome
	Result     Result // of an outcome of OK
	Err        string // of the other outcomes
}

// Result is what a call that was OK gave.
type Result struct {
	// Offset is, of Send, that of the first value; of EndOffset, HighWatermark and
	// Committed what was asked for; of LookUp the topic's Number, None for no topic.
	Offset  int64
	Records []Record // of Read
}

// String returns the call on a line, with its times.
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
