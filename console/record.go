package console

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/leatlog/leat/internal/recordbatch"
	"github.com/leatlog/leat/internal/table/streamkey"
)

const (
	// shownBytes is how much of a key, value or header a page shows; the rest can be downloaded.
	shownBytes = 64 << 10
	hexBytes   = 4 << 10
	// headersMax is how many headers a page shows.
	headersMax = 100
	// downloadPieceBytes is how much of a download a client must accept within requestTimeout.
	downloadPieceBytes = 64 << 10
	// treeNodesMax and treeDepthMax bound the JSON that is shown as a tree.
	treeNodesMax = 5000
	treeDepthMax = 40
)

// recordData is the data of the record page.
type recordData struct {
	Topic     *topic
	Partition int32
	Offset    int64
	Stamp     time.Time
	Bytes     int // of the value
	Key       preview
	KeyHex    string // of a key that is decoded, or should be
	Value     origin
	Shape     string // by which the text view shows the value; "" for none
	Headers   []headerText
	Command   string // shell command that produces the record again; "" if it is too large
	Stream    string // URL of the page of an event's stream; "" for another record
	View      string // of the value: text, json or hex
	IsJSON    bool
	Tree      *jsonNode // nil if the JSON is too large
	Text      multiline
	Cut       bool   // the value is truncated
	Last      bool   // the partition is known to end with this record
	Notice    string // why Previous or Next has stayed at this record
	// job is set on a job's page. The links then lead there, because the topic may no longer have the record.
	job *jobAddress
}

// ViewLink returns the URL of another view of the value.
func (d *recordData) ViewLink(view string) string {
	if d.job != nil {
		return d.job.Link("view", view)
	}
	return link("record", append(d.place(), "view", view)...)
}

// DownloadLink returns the URL of the value's bytes.
func (d *recordData) DownloadLink() string {
	if d.job != nil {
		return d.job.Link("download", "1")
	}
	return link("download", d.place()...)
}

func (d *recordData) place() []string {
	return []string{"topic", d.Topic.Name, "partition", fmt.Sprint(d.Partition), "offset", fmt.Sprint(d.Offset)}
}

type headerText struct {
	Name  string
	Value multiline
}

func clipped(b []byte, most int) multiline {
	s := visible(b[:min(len(b), most)])
	if len(b) > most {
		s += "…"
	}
	return s
}

// newRecordData copies the bounded part of a record that its page shows.
func newRecordData(t *topic, partition int32, rec readable, view string) *recordData {
	d := &recordData{Topic: t, Partition: partition, Offset: int64(rec.Offset), Stamp: time.UnixMilli(rec.Timestamp), Bytes: len(rec.Value), Key: newPreview(rec.Key), View: view}
	d.Key.Text, d.Key.origin, d.Value = clipped(rec.Key, hexBytes), originOf(rec.key.shown()), originOf(rec.value.Decoded)
	if d.Key.Decoded {
		d.Key.Text = clipped(rec.key.shown().JSON, hexBytes)
	}
	if d.Key.origin != (origin{}) {
		d.KeyHex = string(clipped(hex.AppendEncode(nil, rec.Key[:min(len(rec.Key), hexBytes)]), hexBytes))
	}
	fits := len(rec.Key)+len(rec.Value) <= commandBytes && len(rec.RawHeaders) <= 4*commandBytes && rec.NumHeaders <= headersMax
	again := &kgo.Record{Topic: t.Name}
	if fits {
		again.Key, again.Value = rec.key.typed(), rec.value.typed()
	}
	for key, value := range rec.AllHeaders() {
		if len(d.Headers) == headersMax {
			break
		}
		d.Headers = append(d.Headers, headerText{string(clipped(key, 1000)), clipped(value, hexBytes)})
		if fits {
			again.Headers = append(again.Headers, kgo.RecordHeader{Key: string(key), Value: value})
		}
	}
	hasStreams := !rec.key.foreign && streamkey.IsShape(rec.key.shape.String())
	if hasStreams {
		d.Stream = eventLink(t.Name, rec.key)
	} else if fits {
		d.Command = produceCommand(again)
	}
	plain := rec.Value
	if rec.value.text != nil {
		plain, d.Shape = rec.value.text, rec.value.shape.String()
	}
	text := rec.value.Or(plain)
	if d.Value.Decoded || looksLikeJSON(text) {
		tree, err := newTree(text)
		d.Tree, d.IsJSON = tree, err == nil || d.Value.Decoded
	}
	if d.View != "text" && d.View != "hex" && (d.View != "json" || !d.IsJSON) {
		switch {
		case d.IsJSON:
			d.View = "json"
		case mostlyText(plain) && d.Value.SchemaID == 0:
			d.View = "text"
		default:
			d.View = "hex"
		}
	}
	switch d.View {
	case "json":
		if d.Tree == nil {
			d.Text, d.Cut = visible(text[:min(len(text), shownBytes)]), len(text) > shownBytes
		}
	case "text":
		d.Text, d.Cut = visible(plain[:min(len(plain), shownBytes)]), len(plain) > shownBytes
	case "hex":
		d.Text, d.Cut = multiline(hex.Dump(rec.Value[:min(len(rec.Value), hexBytes)])), len(rec.Value) > hexBytes
	}
	return d
}

func (c *Console) record(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	q := r.URL.Query()
	var notice string
	if q.Has("at") {
		var err error
		notice, err = c.moveToAdjacent(ctx, q)
		if err != nil {
			return err
		}
	}
	var d *recordData
	err := c.withRecord(ctx, q, func(t *topic, number int32, rec *recordbatch.Record) {
		d = newRecordData(t, number, c.newRecordReader().read(ctx, t.Name, rec), q.Get("view"))
		d.Last = slices.ContainsFunc(t.Partitions, func(p *partition) bool { return p.Number == number && p.End == d.Offset+1 })
	})
	if err != nil {
		return err
	}
	if q.Get("part") == "" {
		p := page{Title: fmt.Sprintf("%s: record %d of partition %d", d.Topic.Name, d.Offset, d.Partition), Section: "topics", Data: d}
		d.Notice, p.Gaps = notice, c.aggregateNotice(ctx, d.Topic.Name)
		return c.render(w, r, "record", http.StatusOK, p)
	}
	tmpl, err := c.template("record")
	if err != nil {
		return err
	}
	var b bytes.Buffer
	if err := tmpl.ExecuteTemplate(&b, "record", d); err != nil {
		return err
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, err = w.Write(b.Bytes())
	return err
}

// mostlyText reports whether b should be shown as text rather than hex.
func mostlyText(b []byte) bool {
	b = b[:min(len(b), hexBytes)]
	strange := 0
	for i := 0; i < len(b); {
		r, n := utf8.DecodeRune(b[i:])
		if r == utf8.RuneError && n == 1 && len(b)-i >= utf8.UTFMax || r < ' ' && r != '\n' && r != '\t' && r != '\r' {
			strange++
		}
		i += n
	}
	return strange*10 <= len(b)
}

// download serves the bytes of a key or value as an attachment, which browsers do not render.
func (c *Console) download(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	q := r.URL.Query()
	return c.withRecord(ctx, q, func(t *topic, partition int32, rec *recordbatch.Record) {
		c.sendAttachment(w, t.Name, partition, rec, q.Get("of"))
	})
}

// sendAttachment responds with a record's key if part is "key", and otherwise with its value.
func (c *Console) sendAttachment(w http.ResponseWriter, topic string, partition int32, rec *recordbatch.Record, part string) {
	what, b := "value", rec.Value
	if part == "key" {
		what, b = "key", rec.Key
	}
	h := w.Header()
	h.Set("Content-Type", "application/octet-stream")
	h.Set("Content-Disposition", fmt.Sprintf(`attachment; filename="%s-%d-%d.%s"`, fileName(topic), partition, rec.Offset, what))
	h.Set("Content-Length", strconv.Itoa(len(b)))
	err := writePieces(w, b)
	if err != nil {
		c.logger.Debug("console: writing download failed", "err", err)
	}
}

// writePieces fails if the client stops reading, so that it cannot hold a reader's memory indefinitely.
func writePieces(w http.ResponseWriter, b []byte) error {
	out := http.NewResponseController(w)
	for piece := range slices.Chunk(b, downloadPieceBytes) {
		if err := out.SetWriteDeadline(time.Now().Add(requestTimeout)); err != nil && !errors.Is(err, http.ErrNotSupported) {
			return err
		}
		if _, err := w.Write(piece); err != nil {
			return err
		}
	}
	return nil
}

// fileName replaces the characters of s that are unsafe in a file name.
func fileName(s string) string {
	return strings.TrimLeft(strings.Map(func(r rune) rune {
		if r < 0x80 && (unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("._-", r)) {
			return r
		}
		return '_'
	}, s), ".-")
}

// jsonNode is a node of the collapsible JSON tree.
type jsonNode struct {
	Name     string // object key or array index
	Named    bool
	Kind     string    // object, list, text, or other
	Text     multiline // for a leaf
	Children []*jsonNode
	Open     bool
}

// Summary describes the content of a collapsed node.
func (n *jsonNode) Summary() string {
	if n.Kind == "list" {
		return plural(len(n.Children), "item", "items")
	}
	return plural(len(n.Children), "field", "fields")
}

var errTree = errors.New("JSON is too large to show as a tree")

// newTree parses JSON, and preserves the order of fields.
func newTree(b []byte) (*jsonNode, error) {
	if len(b) > 1<<20 {
		return nil, errTree
	}
	dec := json.NewDecoder(bytes.NewReader(b))
	dec.UseNumber()
	left := treeNodesMax
	n, err := readNode(dec, &left, 0)
	if err != nil {
		return nil, err
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return nil, errors.New("more than one JSON value")
	}
	return n, nil
}

func readNode(dec *json.Decoder, left *int, depth int) (*jsonNode, error) {
	*left--
	if *left < 0 || depth > treeDepthMax {
		return nil, errTree
	}
	token, err := dec.Token()
	if err != nil {
		return nil, err
	}
	n := &jsonNode{Kind: "other", Open: depth < 2}
	switch v := token.(type) {
	case json.Delim:
		n.Kind = "list"
		if v == '{' {
			n.Kind = "object"
		}
		for dec.More() {
			name := strconv.Itoa(len(n.Children))
			if v == '{' {
				token, err := dec.Token()
				if err != nil {
					return nil, err
				}
				name = token.(string)
			}
			child, err := readNode(dec, left, depth+1)
			if err != nil {
				return nil, err
			}
			child.Name, child.Named = name, true
			n.Children = append(n.Children, child)
		}
		_, err = dec.Token() // the closing delimiter
		n.Open = n.Open && len(n.Children) <= 50
	case string:
		n.Kind, n.Text = "text", visible([]byte(v))
	case nil:
		n.Text = "null"
	default:
		n.Text = multiline(fmt.Sprint(v))
	}
	return n, err
}
