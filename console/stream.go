package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

// streamDeletionTimeout bounds the deletion of a stream, which takes several requests if its history is long.
const streamDeletionTimeout = 5 * time.Minute

// streamData is the data of the page of one event stream.
type streamData struct {
	Topic  *topic
	Key    string // as typed
	HasKey bool   // otherwise, the page has only its form
	Shapes adminclient.Shapes
	State  tableapi.StreamState // zero if the stream has never had an event
	Events []eventRow
	Gap    string // why the history ends early

	Previous, Next, Latest string // URLs of other pages; "" for none

	streams *adminclient.Streams
}

// eventRow is an event, or a deletion if its value is null.
type eventRow struct {
	Version int64
	row
}

// streamLink returns the URL of the events that follow a version. Unlike link, it keeps an empty key.
func streamLink(topic, key string, after int64) string {
	q := url.Values{"topic": {topic}, "key": {key}}
	if after > 0 {
		q.Set("after", strconv.FormatInt(after, 10))
	}
	return "stream?" + q.Encode()
}

// eventLink returns the URL of the page that has the event with a key, or "" if the key is not that of an event.
func eventLink(topic string, key readablePart) string {
	text, version := adminclient.StreamOf(key.shape, key.bytes)
	if version == 0 {
		return ""
	}
	earlierPages := (version - 1) / rowsMax
	return streamLink(topic, text, earlierPages*rowsMax)
}

// Link returns the URL of the page whose events follow a version.
func (d *streamData) Link(after int64) string { return streamLink(d.Topic.Name, d.Key, after) }

func (c *Console) stream(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	q := r.URL.Query() // also for a form, because browsers would alter a key in a field
	d, err := c.openStreams(ctx, q)
	if err != nil {
		return err
	}
	key, rejected := d.Shapes.Key.Key(d.Key)
	if rejected != nil {
		rejected = invalid("key", "The key %v.", rejected)
	}
	if r.Method == http.MethodPost {
		if rejected != nil {
			return rejected
		}
		return c.deleteStream(ctx, w, r, d, key)
	}
	p := page{Title: d.Topic.Name + ": streams", Section: "topics", Data: d}
	switch {
	case !d.HasKey:
	case rejected != nil:
		p.failed = &form{name: "lookup", err: asPageError(rejected)}
	default:
		if err := c.readStream(ctx, d, key, q.Get("after")); err != nil {
			return err
		}
	}
	if q.Has("deleted") && d.State.Deleted > 0 {
		p.Done = `The stream was deleted. To remove its events from the files, run "leat erase".`
	}
	return c.render(w, r, "stream", http.StatusOK, p)
}

func (c *Console) openStreams(ctx context.Context, q url.Values) (*streamData, error) {
	_, t, err := c.topicOf(ctx, q.Get("topic"))
	if err != nil {
		return nil, err
	}
	client, err := c.connect()
	if err != nil {
		return nil, err
	}
	streams, err := adminclient.OpenStreams(ctx, client, t.Name, requestTimeout)
	if err != nil {
		return nil, c.streamError(t, err)
	}
	return &streamData{Topic: t, Key: q.Get("key"), HasKey: q.Has("key"), Shapes: streams.Shapes, streams: streams}, nil
}

// readStream sets the state of d, a page of its events, and the links to other pages.
func (c *Console) readStream(ctx context.Context, d *streamData, key []byte, afterText string) error {
	after, err := strconv.ParseInt(cmp.Or(afterText, "0"), 10, 64)
	if err != nil || after < 0 || after == math.MaxInt64 {
		return badRequest("%q is not a valid version.", afterText)
	}
	release, err := c.acquireLarge(ctx)
	if err != nil {
		return c.streamError(d.Topic, err)
	}
	defer release()
	d.State, err = d.streams.Describe(ctx, key)
	if errors.Is(err, adminclient.ErrUnknownStream) {
		return nil
	}
	if err != nil {
		return c.streamError(d.Topic, err)
	}
	reader := c.rowReader(d.Topic, d.Shapes)
	last := after
	err = d.streams.Read(ctx, key, after, rowsMax, func(events []adminclient.Event) error {
		for _, e := range events {
			record := reader.read(ctx, d.Topic.Name, &e.Record)
			d.Events = append(d.Events, eventRow{e.Version, record.row(e.Partition)})
			last = e.Version
		}
		return nil
	})
	if errors.Is(err, adminclient.ErrStreamGap) {
		last++ // the next page starts after the lost event
		d.Gap = fmt.Sprintf("The history is incomplete: the event with version %d is lost. Restore a backup, or delete the stream.", last)
	} else if err != nil {
		return c.streamError(d.Topic, err)
	}
	if after > 0 && after >= d.State.Deleted {
		d.Previous = d.Link(after - rowsMax)
	}
	if last < d.State.Version {
		d.Next = d.Link(last)
		d.Latest = d.Link(max(last, d.State.Version-rowsMax))
	}
	return nil
}

func (c *Console) deleteStream(ctx context.Context, w http.ResponseWriter, r *http.Request, d *streamData, key []byte) error {
	if !d.HasKey {
		return badRequest("Nothing was deleted: the form names no key.")
	}
	state, err := d.streams.Describe(ctx, key)
	if err != nil {
		return c.streamError(d.Topic, err)
	}
	q := question{Title: "Delete stream " + d.Key + " of topic " + d.Topic.Name + "?", Button: "Delete the stream", Back: d.Link(0),
		Effects: []string{adminclient.DeletionEffect(state)}, Harmless: state.Events() == 0,
		Object: []any{d.Topic.ID, key, state.Deleted}, Amount: state.Events()}
	if !q.isAgreed(r) {
		return c.ask(w, r, "topics", q)
	}
	deleting, cancel := context.WithTimeout(r.Context(), streamDeletionTimeout)
	defer cancel()
	err = d.streams.Delete(deleting, key, state, func() {})
	if errors.Is(err, adminclient.ErrDeletionUnfinished) {
		return &pageError{status: http.StatusBadGateway, text: "Deleting the stream failed.", todo: "Delete it again. Until then, it may reject appends.", err: err}
	}
	if err != nil {
		return changeError("Deleting the stream", c.explainDenied(err, access.OnTopic(kmsg.ACLOperationWrite, d.Topic.Name)), "")
	}
	c.invalidate()
	w.Header().Set("Location", d.Link(0)+"&deleted=1")
	w.WriteHeader(http.StatusSeeOther)
	return nil
}

// streamError adds advice to an error of reading a stream.
func (c *Console) streamError(t *topic, err error) error {
	switch {
	case errors.Is(err, adminclient.ErrNoStreams):
		return &pageError{status: http.StatusBadRequest, text: fmt.Sprintf("Topic %s has no event streams.", t.Name), todo: searchInstead}
	case errors.Is(err, adminclient.ErrStreamsUnsupported):
		return &pageError{status: http.StatusBadGateway, text: "The brokers do not support event streams.", todo: notThisVersion + " " + searchInstead}
	case errors.Is(err, adminclient.ErrUnknownStream):
		return &pageError{status: http.StatusNotFound, text: fmt.Sprintf("Topic %s has no stream with this key.", t.Name), todo: "Check the key."}
	case errors.Is(err, adminclient.ErrBeyondStream):
		return &pageError{status: http.StatusNotFound, text: "The version does not exist.", todo: "Open the stream from its start.", err: err}
	}
	return c.tableError(t, err)
}
