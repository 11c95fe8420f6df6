package waiting

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/cmd/leat/internal/cli"
	"github.com/leatlog/leat/internal/adminclient"
)

const (
	// FaultMax is how long a fault may recur without a warning.
	FaultMax = 2 * time.Second
	// silenceMax is how long a broker may take to respond without a warning, beyond the time for which it is meant to hold the request.
	silenceMax = 3 * time.Second
	// warningInterval is the time between two warnings with one cause.
	warningInterval = time.Minute
)

var (
	errConnectionClosed = cli.Hintf(errors.New("the broker closes the connection without a response"),
		"the broker may be at its limit of connections or memory, or be restarting; its log has the cause")
	errSilence      = cli.Hintf(errors.New("no response yet"), "the broker may be overloaded, suspended or cut off, or wait for other brokers or members")
	errNoController = cli.Hintf(errors.New("the cluster has no controller"), "it may have lost its quorum; \"leat cluster status\" shows which nodes are down")
)

// Reporter says on stderr why a command waits. kgo retries most faults without a word, so it watches the connections
// of all clients, and no command has to report its own retries. It is safe for concurrent use.
type Reporter struct {
	textOf, hintOf func(error) string

	mu     sync.Mutex
	stderr io.Writer                 // nil before and after the command
	faults map[waitSubject]waitFault // those that no success has followed
	warned map[error]time.Time       // by cause
	topics map[[16]byte]string       // names by id, because some responses have only the id
}

// waitSubject is what a fault concerns.
type waitSubject struct {
	part reflect.Type // of a response; nil for a connection
	name string       // for the user
}

type waitFault struct {
	err   error
	since time.Time
}

// ReportTo sets the writer of the warnings, or ends them with nil.
func (w *Reporter) ReportTo(stderr io.Writer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stderr = stderr
}

// NewReporter returns a Reporter that is silent until ReportTo. textOf returns the printable message of an error, and
// hintOf its advice or "".
func NewReporter(textOf, hintOf func(error) string) *Reporter {
	return &Reporter{textOf: textOf, hintOf: hintOf, faults: make(map[waitSubject]waitFault), warned: make(map[error]time.Time), topics: make(map[[16]byte]string)}
}

// WarnOf prints err, which has a cause, unless that cause was printed recently.
func (w *Reporter) WarnOf(cause, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.warnLocked(cause, err)
}

func (w *Reporter) warnLocked(cause, err error) {
	if w.stderr == nil || time.Since(w.warned[cause]) < warningInterval {
		return
	}
	w.warned[cause] = time.Now()
	text := "warning: still waiting: " + w.textOf(err) + "\n"
	if hint := w.hintOf(err); hint != "" {
		text += "hint: " + cli.Escape(hint, "") + "\n"
	}
	fmt.Fprint(w.stderr, text)
}

// warnOfSilence warns that an operation has no response, unless the timer is stopped first.
func (w *Reporter) warnOfSilence(operation string, held time.Duration) *time.Timer {
	return time.AfterFunc(held+silenceMax, func() { w.WarnOf(errSilence, fmt.Errorf("%s: %w", operation, errSilence)) })
}

// noteLocked records a fault, and warns once it has cost FaultMax. delay is what this occurrence costs.
func (w *Reporter) noteLocked(s waitSubject, cause error, message string, delay time.Duration) {
	f := waitFault{adminclient.Annotate(cause, message, "%s", s.name), cmp.Or(w.faults[s].since, time.Now())}
	w.faults[s] = f
	if time.Since(f.since)+delay >= FaultMax {
		w.warnLocked(cause, f.err)
	}
}

func requestTo(addr string, key int16) waitSubject {
	return waitSubject{name: fmt.Sprintf("the %s request to %s", kmsg.NameForKey(key), addr)}
}

// closed records a fault if err says that the broker has ended the connection of a request.
func (w *Reporter) closed(addr string, key int16, err error) {
	if IsClosedByPeer(err) {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.noteLocked(requestTo(addr, key), errConnectionClosed, "", 0)
	}
}

// responded records the faults that a response reports after a delay, and forgets those that it shows to have ended.
func (w *Reporter) responded(addr string, resp kmsg.Response, delay time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	request := requestTo(addr, resp.Key())
	var millis int32
	if throttled, ok := resp.(kmsg.ThrottleResponse); ok {
		millis, _ = throttled.Throttle()
	}
	if millis > 0 {
		w.noteLocked(request, kerr.ThrottlingQuotaExceeded, "", time.Duration(millis)*time.Millisecond)
	} else {
		delete(w.faults, request)
	}
	if metadata, ok := resp.(*kmsg.MetadataResponse); ok {
		w.noteControllerLocked(metadata, delay)
	}
	if produced, ok := resp.(*kmsg.ProduceResponse); ok && len(w.faults) == 0 && !slices.ContainsFunc(produced.Topics, hasFailed) {
		return // reflection would slow down a producer to many partitions
	}
	w.inspectLocked(reflect.ValueOf(resp).Elem(), "the "+kmsg.NameForKey(resp.Key())+" request", delay)
}

// noteControllerLocked records a failed lookup of the controller, which has no error code. kgo repeats the lookup instead of
// sending an admin request. A lookup asks for no topics, so a command that goes on to use topics needs no controller.
func (w *Reporter) noteControllerLocked(resp *kmsg.MetadataResponse, delay time.Duration) {
	lookup := waitSubject{name: "the Metadata request"}
	if isLookup := len(resp.Brokers) > 0 && len(resp.Topics) == 0; isLookup && resp.ControllerID < 0 {
		w.noteLocked(lookup, errNoController, "", delay)
	} else {
		delete(w.faults, lookup)
	}
}

func hasFailed(t kmsg.ProduceResponseTopic) bool {
	return slices.ContainsFunc(t.Partitions, func(p kmsg.ProduceResponseTopicPartition) bool { return p.ErrorCode != 0 })
}

// inspectLocked finds the error codes in a part of a response. kmsg gives their fields, and those of topics and partitions,
// the same names in all responses. name describes the enclosing part.
func (w *Reporter) inspectLocked(part reflect.Value, name string, delay time.Duration) {
	id := fieldOf[[16]byte](part, "TopicID")
	if topic := cmp.Or(fieldOf[string](part, "Topic"), w.topics[id]); topic != "" {
		name = fmt.Sprintf("topic %q", topic)
		if id != [16]byte{} {
			w.topics[id] = topic
		}
	}
	if partition := part.FieldByName("Partition"); partition.IsValid() {
		name = fmt.Sprintf("%s partition %v", name, partition)
	}
	s := waitSubject{part.Type(), name}
	if code := kerr.ErrorForCode(fieldOf[int16](part, "ErrorCode")); kerr.IsRetriable(code) {
		w.noteLocked(s, code, fieldOf[string](part, "ErrorMessage"), delay)
	} else {
		delete(w.faults, s)
	}
	for _, list := range part.Fields() {
		if list.Kind() == reflect.Slice && list.Type().Elem().Kind() == reflect.Struct {
			for i := range list.Len() {
				w.inspectLocked(list.Index(i), name, delay)
			}
		}
	}
}

// fieldOf returns a field of a struct, or what the field points to. The result is zero if there is no such field of that type.
func fieldOf[T any](v reflect.Value, name string) (value T) {
	if field := reflect.Indirect(v.FieldByName(name)); field.IsValid() {
		value, _ = reflect.TypeAssert[T](field)
	}
	return value
}

// Explain adds the oldest remaining fault to an error that says only that the time is up.
func (w *Reporter) Explain(err error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	var oldest waitFault
	for _, f := range w.faults {
		if oldest.err == nil || f.since.Before(oldest.since) {
			oldest = f
		}
	}
	gaveUp := IsTimeout(err) || errors.As(err, new(*StallError)) || errors.Is(err, kgo.ErrRecordTimeout) || errors.Is(err, kgo.ErrRecordRetries) ||
		errors.Is(err, kerr.KafkaStorageError) // kgo drops the broker's message
	own, hasHint := errors.AsType[*cli.HintError](err)
	if !gaveUp || oldest.err == nil || hasHint && own.Hint != TimeoutHint {
		return err
	}
	return cli.Hintf(fmt.Errorf("%w; the command waited for %w", err, oldest.err), "%s", cmp.Or(w.hintOf(oldest.err), TimeoutHint))
}
