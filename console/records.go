package console

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamkey"
	"github.com/leatlog/leat/internal/wire/aggregatestate"
	"github.com/leatlog/leat/internal/wire/errortext"
)

const (
	// followWait is the Fetch max wait of the live view.
	followWait = 5 * time.Second
	// progressPause is the minimum interval between progress events of a search.
	progressPause = 200 * time.Millisecond
)

// recordsQuery holds the query parameters of the records page.
type recordsQuery struct {
	Topic     string
	Partition string // "" means all
	From      string // newest, oldest, offset or time
	Offset    string
	Time      string
	At        string // pagination cursor: a position for a search, otherwise offsets
	Follow    bool
	filter

	// Set by resolve.
	partitions []*partition
	offset     int64
	since      time.Time
	after      *position
	reader     *recordReader
	Shapes     adminclient.Shapes // zero if they are unknown, which the rows report
}

func parseRecordsQuery(q url.Values) recordsQuery {
	r := recordsQuery{Topic: q.Get("topic"), Partition: q.Get("partition"), From: q.Get("from"), Offset: strings.TrimSpace(q.Get("offset")),
		Time: q.Get("time"), At: q.Get("at"), Follow: q.Get("follow") != "", filter: parseFilter(q)}
	if !slices.Contains([]string{"oldest", "offset", "time"}, r.From) {
		r.From = "newest"
	}
	return r
}

// Link returns the URL of a page with the same query.
func (q *recordsQuery) Link(page, at string) string {
	follow := ""
	if q.Follow {
		follow = "1"
	}
	return link(page, "topic", q.Topic, "partition", q.Partition, "from", q.From, "offset", q.Offset, "time", q.Time,
		"where", q.Where, "name", q.Name, "text", q.Text, "follow", follow, "at", at)
}

// Streams reports whether script.js streams the results.
func (q *recordsQuery) Streams() bool { return q.Follow || !q.Empty() }

// partitionsMax returns the maximum number of partitions to read. A search covers all.
func (q *recordsQuery) partitionsMax() int {
	switch {
	case q.Follow:
		return followedMax
	case q.Empty():
		return partitionsMax
	}
	return math.MaxInt
}

// resolve validates the query for a topic, and parses its fields.
func (q *recordsQuery) resolve(ctx context.Context, c *Console, t *topic) (err error) {
	q.reader = c.newRecordReader()
	q.Shapes = q.reader.ask(ctx, t.Name).Shapes
	q.partitions = t.Partitions
	if q.Where == "exactkey" && !q.Empty() {
		if err := q.narrowToKey(t, &c.formats); err != nil {
			return err
		}
	}
	if q.Partition != "" {
		n, err := strconv.ParseInt(q.Partition, 10, 32)
		at := slices.IndexFunc(t.Partitions, func(p *partition) bool { return int64(p.Number) == n })
		if err != nil || at < 0 {
			return invalid("partition", "Topic %s has no partition %q.", t.Name, q.Partition)
		}
		q.partitions = t.Partitions[at : at+1]
	}
	switch q.From {
	case "offset":
		q.offset, err = strconv.ParseInt(q.Offset, 10, 64)
		if err != nil || q.offset < 0 {
			return invalid("offset", "%q is not a valid offset. Enter a non-negative integer.", q.Offset)
		}
	case "time":
		q.since, err = parseTime(q.Time)
		if err != nil {
			return err
		}
	}
	if q.At == "" || q.Follow || q.Empty() {
		return nil
	}
	q.after, err = parsePosition(q.At)
	if err != nil {
		return err
	}
	if q.From != "newest" && q.after.ms > max(q.since.UnixMilli(), 0) { // earlier records were on earlier pages
		q.since = time.UnixMilli(q.after.ms)
	}
	return nil
}

// narrowToKey validates the key of an exact search, and selects only its partition if that is known.
func (q *recordsQuery) narrowToKey(t *topic, f *formats) error {
	hasDecoder := f.topics[t.Name].key != nil
	hasRegistry := f.registry != nil && !q.Shapes.Key.Converts()
	if hasDecoder || hasRegistry { // the text may be a decoded key, whose bytes are unknown
		return nil
	}
	if err := q.Shapes.CheckKey(q.Text); err != nil {
		return invalid("text", "The key %v.", err)
	}
	if n, known := q.Shapes.KeyPartition(q.Text, len(t.Partitions)); known {
		q.partitions = slices.DeleteFunc(slices.Clone(t.Partitions), func(p *partition) bool { return p.Number != n })
	}
	return nil
}

// topicOf returns the current snapshot and the named topic, or a pageError.
func (c *Console) topicOf(ctx context.Context, name string) (*snapshot, *topic, error) {
	s, err := c.loadSnapshot(ctx)
	if err != nil {
		return nil, nil, err
	}
	t := s.topics[name]
	if t == nil && s.NoQuorum() {
		return nil, nil, unavailable(nil, "It is unknown whether topic %q exists: the cluster has no controller.", name)
	}
	if t == nil {
		return nil, nil, c.missingTopic(ctx, s, name, &pageError{status: http.StatusNotFound, text: fmt.Sprintf("Topic %q does not exist.", name),
			todo: "It may have been deleted. See the Topics page."})
	}
	if t.Err != nil {
		return nil, nil, unavailable(t.Err, "The partitions of topic %s are unknown.", name)
	}
	return s, t, nil
}

// scanOf returns the scan for a resolved query.
func (c *Console) scanOf(ctx context.Context, t *topic, q *recordsQuery) (*scan, error) {
	client, err := c.connect()
	if err != nil {
		return nil, err
	}
	partitions := q.partitions
	s := &scan{console: c, reader: q.reader, topic: t, filter: q.filter, back: q.From == "newest", since: q.since}
	var places map[int32]int64
	if q.after == nil {
		places, err = parseCursors(q.At)
		if err != nil {
			return nil, err
		}
	}
	var starts, ends map[int32]int64
	switch {
	case places != nil && q.From == "newest":
		ends = places
	case places != nil:
		starts, s.since = places, time.Time{}
	case q.From == "offset":
		starts = make(map[int32]int64)
		for _, p := range partitions {
			starts[p.Number] = q.offset
		}
	}
	partitions = slices.DeleteFunc(slices.Clone(partitions), func(p *partition) bool {
		_, named := places[p.Number]
		return places != nil && !named || !q.Follow && p.Records() == 0
	})
	if most := q.partitionsMax(); len(partitions) > most {
		s.unordered = sortNewestFirst(ctx, client, t, partitions) != nil
		partitions = partitions[:most]
	}
	s.add(partitions, starts, ends)
	return s, nil
}

// sortNewestFirst sorts partitions by their newest records. After an error the order is approximate.
func sortNewestFirst(ctx context.Context, client *kgo.Client, t *topic, partitions []*partition) error {
	times := listOffsets(ctx, client, []*topic{{Name: t.Name, Partitions: partitions}}, adminclient.Newest, false)
	slices.SortStableFunc(partitions, func(a, b *partition) int {
		return int(max(min(times.Of(t.Name, b.Number).Time-times.Of(t.Name, a.Number).Time, 1), -1))
	})
	return times.Err()
}

// parseTime parses the field "time": RFC 3339, or a browser's date and time format as UTC.
func parseTime(s string) (time.Time, error) {
	s = strings.TrimSpace(s)
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02T15:04:05.999999999", "2006-01-02T15:04", "2006-01-02 15:04:05.999999999", "2006-01-02 15:04", "2006-01-02"} {
		if t, err := time.Parse(layout, s); err == nil {
			return t, nil
		}
	}
	return time.Time{}, invalid("time", "%q is not a valid time. Use UTC, for example 2026-05-04 13:30.", s)
}

// acquireReader waits for one of the readersMax slots. The caller must call back to release it.
func (c *Console) acquireReader(ctx context.Context) (back func(), err error) {
	select {
	case c.readers <- struct{}{}:
		return func() { <-c.readers }, nil
	case <-ctx.Done():
		return nil, &pageError{status: http.StatusServiceUnavailable, text: fmt.Sprintf("%d other reads or searches are in progress.", readersMax), todo: "Stop a search or a live view, and try again."}
	}
}

// recordsData is the data of the records page.
type recordsData struct {
	Query     recordsQuery
	Topic     *topic
	IsTable   bool
	Rows      []row
	Next      string   // cursor of the next page
	Cut       int      // number of partitions shown; 0 means all
	Unordered bool     // see scan
	Unread    []string // why records are missing
	Stream    string   // URL that script.js streams from
}

func (c *Console) records(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	if r.Method == http.MethodPost {
		return c.produce(ctx, w, r)
	}
	q := parseRecordsQuery(r.URL.Query())
	_, t, err := c.topicOf(ctx, q.Topic)
	if err != nil {
		return err
	}
	rejected := q.resolve(ctx, c, t)
	d := recordsData{Query: q, Topic: t, IsTable: c.isTable(ctx, t)}
	p := page{Title: t.Name + ": records", Section: "topics", Data: &d, Done: producedWhere(r.URL.Query())}
	if rejected != nil {
		p.failed = &form{name: "query", err: asPageError(rejected)}
		return c.render(w, r, "records", http.StatusOK, p)
	}
	if most := q.partitionsMax(); len(t.Partitions) > most && q.Partition == "" {
		d.Cut = most
	}
	if q.Streams() {
		d.Stream = q.Link("find", q.At)
	} else {
		back, err := c.acquireReader(ctx)
		if err != nil {
			return err
		}
		defer back()
		s, err := c.scanOf(ctx, t, &q)
		if err != nil {
			return err
		}
		d.Rows, err = s.page(ctx, rowsMax)
		if err != nil && len(d.Rows) == 0 {
			return err
		}
		if err != nil { // the scan has moved past records that it did not read
			d.Unread = append(d.Unread, "The result is incomplete; further records are unknown: "+errortext.Reword(err.Error()))
		} else {
			d.Next = s.rest()
		}
		if unread := s.unread(); unread != "" {
			d.Unread = append(d.Unread, unread)
		}
		if waiting := s.behindTransaction(); waiting != "" {
			d.Unread = append(d.Unread, waiting)
		}
		d.Unordered = s.unordered
	}
	p.Gaps = append(c.aggregateNotice(ctx, t.Name), d.Unread...)
	return c.render(w, r, "records", http.StatusOK, p)
}

// producedWhere returns the confirmation for a record that the form has produced.
func producedWhere(q url.Values) string {
	partition, err := strconv.ParseInt(q.Get("stored"), 10, 32)
	offset, err2 := strconv.ParseInt(q.Get("as"), 10, 64)
	if err != nil || err2 != nil {
		return ""
	}
	return fmt.Sprintf("The record was produced to partition %d at offset %d.", partition, offset)
}

// event is one line of find's response.
type event struct {
	Rows    string `json:"rows,omitempty"`    // HTML rendered by the rows template
	Indexes []int  `json:"indexes,omitempty"` // where a search inserts each row; see search.news
	Found   int    `json:"found"`
	Scanned int64  `json:"scanned"`
	Total   int64  `json:"total"`
	Unread  string `json:"unread,omitempty"` // which partitions are skipped, and how many records are not decoded
	End     string `json:"end,omitempty"`    // why the stream has ended
	Next    string `json:"next,omitempty"`   // URL of the next page of a search
}

// find streams matching records and search progress as JSON lines.
func (c *Console) find(w http.ResponseWriter, r *http.Request) error {
	asked, cancel := requestContext(r)
	defer cancel()
	q := parseRecordsQuery(r.URL.Query())
	_, t, err := c.topicOf(asked, q.Topic)
	if err != nil {
		return err
	}
	if err := q.resolve(asked, c, t); err != nil {
		return err
	}
	back, err := c.acquireReader(asked)
	if err != nil {
		return err
	}
	defer back()
	s, err := c.scanOf(asked, t, &q)
	if err != nil {
		return err
	}
	tmpl, err := c.template("records")
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/x-ndjson")
	out := http.NewResponseController(w)
	// The server's timeouts are meant for pages, but a stream may last for hours. A writer that
	// does not support deadlines has none.
	if err := out.SetReadDeadline(time.Time{}); err != nil && !errors.Is(err, http.ErrNotSupported) {
		return err
	}
	var e event
	reported := time.Time{}
	report := func(rows []row, indexes []int) error {
		e.Rows, e.Indexes, e.Scanned, e.Total = "", indexes, s.scanned, s.total
		e.Unread = strings.TrimSpace(s.unread() + " " + s.searchedAsBytes() + " " + s.behindTransaction())
		if len(rows) > 0 {
			var b bytes.Buffer
			if err := tmpl.ExecuteTemplate(&b, "rows", &recordsData{Query: q, Topic: t, Rows: rows}); err != nil {
				return err
			}
			e.Rows = b.String()
		}
		reported = time.Now()
		if err := out.SetWriteDeadline(reported.Add(requestTimeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
			return err
		}
		if err := json.NewEncoder(w).Encode(&e); err != nil {
			return err
		}
		return out.Flush()
	}
	ctx, stop := context.WithCancel(r.Context())
	defer stop()
	defer context.AfterFunc(c.servers.of(r), stop)()
	var sent error
	matches := &search{scan: s, after: q.after}
	if q.Follow {
		err = c.follow(ctx, s, func(rows []row) bool {
			e.Found += len(rows)
			sent = report(rows, nil)
			return sent == nil
		})
	} else {
		err = matches.run(ctx, func() bool {
			if e.Found == 0 && matches.found() > 0 || time.Since(reported) > progressPause {
				e.Found = matches.found()
				sent = report(matches.news())
			}
			return sent == nil
		})
		e.Found = matches.found()
	}
	switch {
	case sent != nil || r.Context().Err() != nil:
		return nil // the browser has disconnected
	case ctx.Err() != nil:
		e.End = "Aborted: the server is shutting down."
	case err != nil:
		e.End = "Aborted: " + oneLine(errortext.Reword(err.Error()))
	case s.unread() != "":
		e.End = s.unread()
	case matches.next() != "": // only after a complete scan, or the next page would skip records
		e.End, e.Next = "More records match.", q.Link("records", matches.next())
	case s.behindTransaction() != "":
		e.End = "The search is incomplete."
	case e.Found == 0:
		e.End = "No record matches. The search is case-sensitive."
	default:
		e.End = "Search complete."
	}
	e.End = strings.TrimSpace(e.End + " " + s.behindTransaction())
	e.End = strings.TrimSpace(e.End + " " + s.searchedAsBytes())
	if err := report(matches.news()); err != nil {
		c.logger.Debug("console: writing end of search failed", "err", err)
	}
	return nil
}

// follow passes new records to each as they arrive, until each returns false.
func (c *Console) follow(ctx context.Context, s *scan, each func([]row) bool) error {
	if err := s.locate(ctx, s.cursors); err != nil {
		return err
	}
	var spans []*span
	for _, p := range s.cursors {
		if p.err != nil {
			continue
		}
		from := p.high
		if !s.back {
			from = min(p.low, p.high)
		}
		spans = append(spans, &span{p.partition, from, forever})
	}
	if len(spans) == 0 || !each(nil) {
		return nil
	}
	var rows []row
	took := time.Now()
	var failingSince time.Time
	d := c.newDecoder(func(partition int32, r *recordbatch.Record) bool {
		s.scanned++
		if found, ok := s.match(ctx, partition, r); ok {
			rows = append(rows, found)
		}
		return len(rows) < foundMax
	})
	d.waiting = s.waiting
	for {
		// Query each leader once, so that records are shown as soon as they arrive.
		failed, err := c.fetchOnce(ctx, s.topic, spans, d)
		if failed == nil {
			failingSince = time.Time{}
		} else if failingSince.IsZero() {
			failingSince = time.Now()
		}
		if len(rows) > 0 || time.Since(took) > followWait {
			slices.SortStableFunc(rows, func(a, b row) int { return b.Time.Compare(a.Time) })
			took = time.Now()
			if !each(rows) {
				return nil
			}
			rows = nil
		}
		if err != nil {
			return err
		}
		if failed != nil && time.Since(failingSince) > requestTimeout { // longer than an election takes
			return failed
		}
	}
}

// fetchOnce sends one Fetch request to each leader. failed is a transient error that a later call may
// not have.
func (c *Console) fetchOnce(ctx context.Context, t *topic, spans []*span, d *decoder) (failed, err error) {
	client, err := c.connect()
	if err != nil {
		return nil, err
	}
	byLeader := make(map[int32][]*span)
	for _, s := range spans {
		byLeader[s.partition.Leader] = append(byLeader[s.partition.Leader], s)
	}
	wait := followWait
	if len(byLeader) > 1 { // leaders are queried sequentially
		wait = followWait / time.Duration(10*len(byLeader))
	}
	for leader, list := range byLeader {
		d.ended = false
		if err := c.fetch(ctx, client, t, leader, list, wait, d); err != nil {
			if ctx.Err() != nil || errors.As(err, new(*kerr.Error)) && !isTransient(err) {
				return nil, err
			}
			failed = err
		}
	}
	if failed != nil {
		err = c.followLeaders(ctx, t.Name, spans)
	}
	return failed, err
}

// produce produces the record in a form.
func (c *Console) produce(ctx context.Context, w http.ResponseWriter, r *http.Request) error {
	f := r.PostForm
	_, t, err := c.topicOf(ctx, f.Get("topic"))
	if err != nil {
		return err
	}
	shapes, _ := c.shapes(ctx, t.Name) // if they are unknown, the brokers decide
	if shapes.Aggregate {
		return badRequest("Nothing was produced: %s.", aggregatestate.RuleReadOnly)
	}
	if shapes.HasStreams() {
		return badRequest("Nothing was produced: %s.", streamkey.RuleOnlyAppend)
	}
	// Browsers submit line endings as CRLF.
	text := func(name string) string { return strings.ReplaceAll(f.Get(name), "\r\n", "\n") }
	rec := &kgo.Record{Topic: t.Name, Partition: -1}
	if f.Get("tombstone") == "" {
		rec.Value, err = c.parseValue(ctx, t.Name, text("value"))
		if err != nil {
			return err
		}
	}
	if key := text("key"); key != "" {
		rec.Key, err = c.parseKey(ctx, t.Name, key, rec.Value == nil)
		if err != nil {
			return err
		}
	}
	if p := f.Get("partition"); p != "" {
		n, err := strconv.ParseInt(p, 10, 32)
		if err != nil || n < 0 || int(n) >= len(t.Partitions) {
			return invalid("partition", "Topic %s has no partition %q.", t.Name, p)
		}
		rec.Partition = int32(n)
	}
	for line := range strings.Lines(text("headers")) {
		line = strings.TrimRight(line, "\n")
		if strings.TrimSpace(line) == "" {
			continue
		}
		name, value, ok := strings.Cut(line, "=")
		if !ok {
			return invalid("headers", "The header %q must have the form name=value.", line)
		}
		rec.Headers = append(rec.Headers, kgo.RecordHeader{Key: strings.TrimSpace(name), Value: []byte(value)})
	}
	if f.Get("tombstone") != "" && rec.Key != nil {
		if q := c.tombstoneQuestion(ctx, t, text("key")); !q.isAgreed(r) {
			return c.ask(w, r, "topics", q)
		}
	}
	client, release, err := c.producerFor(t)
	if err != nil {
		return err
	}
	defer release()
	stored, err := client.ProduceSync(ctx, rec).First()
	switch {
	case err == nil:
	case errors.Is(err, kerr.MessageTooLarge), errors.Is(err, kerr.RecordListTooLarge):
		return &pageError{status: http.StatusRequestEntityTooLarge, field: "value", text: "The record is too large.", todo: "Shorten it, or raise the topic's max.message.bytes.", err: err}
	case errors.Is(err, kerr.InvalidRecord) && rec.Key == nil: // compacted topics require a key
		return blame(changeError("A record without a key", err, ""), "key", kerr.InvalidRecord)
	case !isRejection(err):
		return changeError("Producing the record", err, "")
	default:
		return c.explainDenied(fmt.Errorf("the record was not stored in topic %q: %w", t.Name, adminclient.ExplainProduce(t.Name, err)), access.OnTopic(kmsg.ACLOperationWrite, t.Name))
	}
	c.invalidate()
	return redirect(w, r, "records", "topic", t.Name, "stored", strconv.Itoa(int(stored.Partition)), "as", strconv.FormatInt(stored.Offset, 10))
}

// topicVersion changes when a topic is recreated or gains partitions.
type topicVersion struct {
	id         [16]byte
	partitions int
}

// producerFor returns a client that knows the current partitions of t. The shared one keeps a topic's partitions for an
// hour, and its id permanently. Purging the topic would reset its sequence numbers, and brokers could drop records as duplicates.
func (c *Console) producerFor(t *topic) (client *kgo.Client, release func(), err error) {
	if c.sharesProducer(t) {
		client, err = c.connect()
		return client, func() {}, err
	}
	client, err = newClient(c.clientOptions())
	if err != nil {
		return nil, nil, err
	}
	return client, client.Close, nil
}

// producedTopicsMax bounds the topics that the shared client produces to, since it never forgets one.
const producedTopicsMax = 64

// sharesProducer reports whether the shared client may produce to t, and if so, records the topic's version.
func (c *Console) sharesProducer(t *topic) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := topicVersion{t.ID, len(t.Partitions)}
	if first, ok := c.produced[t.Name]; ok {
		return first == now
	}
	if len(c.produced) >= producedTopicsMax {
		return false
	}
	if c.produced == nil {
		c.produced = make(map[string]topicVersion)
	}
	c.produced[t.Name] = now
	return true
}

// withRecord calls use with the record that a query names. The record is valid until use returns, and
// counts against the memory budget until then.
func (c *Console) withRecord(ctx context.Context, q url.Values, use func(t *topic, partition int32, r *recordbatch.Record)) error {
	_, t, err := c.topicOf(ctx, q.Get("topic"))
	if err != nil {
		return err
	}
	number, offset := q.Get("partition"), q.Get("offset")
	n, err := strconv.ParseInt(number, 10, 32)
	at, err2 := strconv.ParseInt(offset, 10, 64)
	if err != nil || err2 != nil || at < 0 {
		return badRequest("Partition %q and offset %q must be numbers.", number, offset)
	}
	i := slices.IndexFunc(t.Partitions, func(p *partition) bool { return int64(p.Number) == n })
	if i < 0 {
		return badRequest("Topic %s has no partition %d.", t.Name, n)
	}
	back, err := c.acquireReader(ctx)
	if err != nil {
		return err
	}
	defer back()
	found := false
	err = c.read(ctx, t, []*span{{t.Partitions[i], at, at + 1}}, func(partition int32, r *recordbatch.Record) bool {
		found = true
		use(t, partition, r)
		return false
	})
	if !found && (err == nil || errors.Is(err, kerr.OffsetOutOfRange)) {
		return &pageError{status: http.StatusNotFound, text: fmt.Sprintf("The record at offset %d of partition %d of %s does not exist.", at, n, t.Name),
			todo: "Retention or compaction may have removed it, its transaction may have been aborted, or no record had that offset. See the topic's records."}
	}
	return err
}
