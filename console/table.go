package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/access"
	"github.com/leatlog/leat/internal/adminclient"
)

// tableCheckTimeout bounds how long the records page waits to learn whether its topic is a table.
const tableCheckTimeout = time.Second

// tableData is the data of the page that browses the rows of a table, or looks up one.
type tableData struct {
	Topic    *topic
	Key      string // as typed
	Encoding adminclient.KeyEncoding
	Keys     adminclient.Keys   // set once the table is known
	Shapes   adminclient.Shapes // likewise
	Exact    bool               // Key is a whole key, and not a prefix
	Row      *recordData        // of a whole key; nil if it has none

	Rows           []row
	Previous, Next string // URLs of the adjacent pages; "" for none
}

func (c *Console) table(w http.ResponseWriter, r *http.Request) error {
	ctx, cancel := requestContext(r)
	defer cancel()
	q := r.URL.Query()
	_, t, err := c.topicOf(ctx, q.Get("topic"))
	if err != nil {
		return err
	}
	d := tableData{Topic: t, Key: q.Get("key"), Encoding: cmp.Or(adminclient.KeyEncoding(q.Get("encoding")), adminclient.AutoKeys),
		Exact: q.Has("key") && q.Get("match") != "prefix"} // the empty key is a key
	p := page{Title: t.Name + ": rows", Section: "topics", Data: &d, Gaps: c.aggregateNotice(ctx, t.Name)}
	rejected, err := c.readRows(ctx, &d, q)
	if err != nil {
		return err
	}
	if rejected != nil {
		p.failed = &form{name: "lookup", err: asPageError(rejected)}
	}
	return c.render(w, r, "table", http.StatusOK, p)
}

// key returns the bytes of the typed key or prefix, or the error of its field.
func (d *tableData) key() ([]byte, error) {
	parse := d.Keys.Prefix
	if d.Exact {
		parse = d.Keys.Key
	}
	key, err := parse(d.Key)
	if err != nil {
		return nil, invalid("key", "The key %v.", err)
	}
	return key, nil
}

// readRows sets the rows of d, or returns the error of a form's field as rejected.
func (c *Console) readRows(ctx context.Context, d *tableData, q url.Values) (rejected, err error) {
	if err := d.Encoding.Validate(); err != nil {
		return invalid("encoding", "The encoding %v.", err), nil
	}
	client, err := c.connect()
	if err != nil {
		return nil, err
	}
	table := adminclient.NewTable(client, d.Topic.Name, requestTimeout)
	d.Shapes, err = table.Shapes(ctx)
	if err != nil {
		return nil, c.tableError(d.Topic, err)
	}
	d.Keys = d.Encoding.Keys(d.Shapes.Key)
	key, rejected := d.key()
	if rejected != nil {
		return rejected, nil
	}
	return nil, c.readKey(ctx, table, d, key, q)
}

// readKey reads the row of a key, or the rows of a prefix.
func (c *Console) readKey(ctx context.Context, table *adminclient.Table, d *tableData, key []byte, q url.Values) error {
	keys, start, err := pageRange(key, q)
	if err != nil {
		return err
	}
	release, err := c.acquireLarge(ctx)
	if err != nil {
		return c.tableError(d.Topic, err)
	}
	defer release()
	if !d.Exact {
		return c.tableError(d.Topic, c.browse(ctx, table, d, keys, start))
	}
	row, err := table.Find(ctx, d.Keys, d.Key, key)
	if row == nil {
		return c.tableError(d.Topic, err)
	}
	d.Row = newRecordData(d.Topic, row.Partition, c.rowReader(d.Topic, d.Shapes).read(ctx, d.Topic.Name, &row.Record), "")
	return nil
}

// acquireLarge waits until a page may read rows. A row may be as large as a decompressed batch, so it counts as a large batch.
func (c *Console) acquireLarge(ctx context.Context) (release func(), _ error) {
	select {
	case c.large <- struct{}{}:
		return func() { <-c.large }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("waiting for other reads: %w", ctx.Err())
	}
}

// rowReader returns a reader that does not ask again for the shapes that the page has.
func (c *Console) rowReader(t *topic, shapes adminclient.Shapes) *recordReader {
	reader := c.newRecordReader()
	reader.shapes[t.Name] = askedShapes{Shapes: shapes}
	return reader
}

// Advice for a topic whose rows or streams cannot be read.
const (
	searchInstead  = "Search the keys on its Records page instead."
	notThisVersion = "They are not leat, or an earlier version of leat."
)

// tableError adds advice to an error of reading rows.
func (c *Console) tableError(t *topic, err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, adminclient.ErrNotTable):
		return &pageError{status: http.StatusBadRequest, text: fmt.Sprintf("Topic %s is not a table.", t.Name), todo: searchInstead}
	case errors.Is(err, adminclient.ErrNoTables):
		return &pageError{status: http.StatusBadGateway, text: fmt.Sprintf("The brokers cannot read the rows of topic %s.", t.Name), todo: notThisVersion + " " + searchInstead}
	case errors.Is(err, kerr.ThrottlingQuotaExceeded):
		return &pageError{status: http.StatusTooManyRequests, text: "The quota for reading is used up.", todo: "Try again later.", err: err}
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return &pageError{status: http.StatusNotFound, text: fmt.Sprintf("Topic %q does not exist.", t.Name), todo: "It may have been deleted. See the Topics page."}
	case isDenied(err):
		return c.explainDenied(err, access.OnTopic(kmsg.ACLOperationRead, t.Name))
	}
	return unavailable(err, "The rows of table %s are unknown.", t.Name)
}

// isTable reports whether a topic is known to be a table that the user may read or write. It only decides
// whether a page links to the rows, and unlike the topic's configs needs no further ACL.
func (c *Console) isTable(ctx context.Context, t *topic) bool {
	ctx, cancel := context.WithTimeout(ctx, tableCheckTimeout)
	defer cancel()
	client, err := c.connect()
	return err == nil && adminclient.NewTable(client, t.Name, requestTimeout).Check(ctx) == nil
}
