package protocol

import (
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/leatlog/leat/internal/coordinator"
	"github.com/leatlog/leat/internal/engine"
	"github.com/leatlog/leat/internal/engine/errortable"
	"github.com/leatlog/leat/internal/engine/storetype"
	"github.com/leatlog/leat/internal/topic/produce"
	"github.com/leatlog/leat/internal/wire"
)

var (
	// ErrMalformed is matched by the error for a message that no correct peer sends.
	ErrMalformed = wire.ErrMalformed
	// ErrStale rejects a change of a topic that has changed since the client has seen it.
	ErrStale = errors.New("leat: topic has changed concurrently")
	// ErrUnfit is why a node that is sick, or has no quorum, sends a client to another one.
	ErrUnfit = errors.New("node is unfit to serve")
)

// errorDepthMax is the depth below which a nested error keeps only its text and its sentinels.
const errorDepthMax = 3

// sentinels are the errors that keep their identity: those of the Log, and those of this protocol.
var sentinels = func() map[string]error {
	all := errortable.ByName()
	all["malformed"] = ErrMalformed
	all["stale"] = ErrStale
	all["unfit"] = ErrUnfit
	return all
}()

// typedErrors are the errors in a chain that keep their fields.
type typedErrors struct {
	Topic        *engine.TopicError
	Config       *engine.ConfigError
	Name         *engine.InvalidNameError
	Range        *engine.OffsetOutOfRangeError
	Leader       *engine.LeaderError
	Replicas     *engine.NotEnoughReplicasError
	Record       *engine.InvalidRecordError
	Size         *produce.RecordTooLargeError
	StoredRange  *storetype.OffsetOutOfRangeError
	Corrupt      *storetype.CorruptBatchError
	DiskFull     *storetype.DiskFullError
	Group        *coordinator.GroupError
	Offset       *coordinator.OffsetError
	GroupRequest *coordinator.RequestError
}

// error codes an error as its text, whether it is retriable, the names of its sentinels, and its typed errors.
func (c *coder) error(p *error) {
	if !c.flag(*p != nil) {
		return
	}
	c.depth++
	defer func() { c.depth-- }()
	var e remoteError
	var names []string
	var typed typedErrors
	if !c.decoding {
		e, names = describe(*p)
	}
	c.fields(&e.text, &e.retriable, &names)
	for all, i := reflect.ValueOf(&typed).Elem(), 0; c.depth <= errorDepthMax && i < all.NumField(); i++ {
		field := all.Field(i)
		errors.As(*p, field.Addr().Interface())
		c.value(field)
		if !field.IsNil() {
			e.causes = append(e.causes, field.Interface().(error))
		}
	}
	if c.decoding && c.allocate(1, 256) && !c.in.Failed() {
		*p = e.restore(names)
	}
}

// IsClosed reports whether an error of the server is due to the end of its Log.
func IsClosed(err error) bool {
	return errors.Is(err, engine.ErrClosed) || errors.Is(err, storetype.ErrClosed) || errors.Is(err, coordinator.ErrClosed) || errors.Is(err, engine.ErrNodeRemoved)
}

func describe(err error) (_ remoteError, names []string) {
	if IsClosed(err) {
		err = fmt.Errorf("%w: %w", engine.ErrUnavailable, err)
	}
	for name, sentinel := range sentinels {
		if errors.Is(err, sentinel) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return remoteError{text: err.Error(), retriable: engine.IsRetriable(err)}, names
}

// remoteError is a decoded error.
type remoteError struct {
	text      string
	retriable bool
	causes    []error
}

func (e *remoteError) Error() string   { return e.text }
func (e *remoteError) Unwrap() []error { return e.causes }
func (e *remoteError) Retriable() bool { return e.retriable }

// restore adds the named sentinels. If the sender's error was one of the causes, it returns that, for callers that
// compare errors or assert their types.
func (e *remoteError) restore(names []string) error {
	for _, name := range names {
		if sentinels[name] != nil {
			e.causes = append(e.causes, sentinels[name])
		}
	}
	for _, cause := range e.causes {
		if fmt.Sprint(cause) == e.text && !slices.ContainsFunc(names, func(name string) bool { return !errors.Is(cause, sentinels[name]) }) {
			return cause
		}
	}
	return e
}
