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
	"github.com/leatlog/leat/internal/admin"
)

// tableCheckTimeout bounds how long the records page waits to learn whether its topic is a table.
const tableCheckTimeout = time.Second

// tableData is the data of the page that browses the rows of a table, or looks up one.
type tableData struct {
	Topic    *topic
	Key      string // as typed
	Encoding admin.KeyEncoding
	Exact    bool        // Key is a whole key, and not a prefix
	Row      *recordData // of a whole key; nil if it has none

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
	d := tableData{Topic: t, Key: q.Get("key"), Encoding: cmp.Or(admin.KeyEncoding(q.Get("encoding")), admin.TextKeys),
		Exact: q.Has("key") && q.Get("match") != "prefix"} // the empty key is a key
	p := page{Title: t.Name + ": rows", Section: "topics", Data: &d}
	if key, err := d.key(); err != nil {
		p.failed = &form{name: "lookup", err: asPageError(err)}
	} else if err := c.readRows(ctx, &d, key, q); err != nil {
		return err
	}
	return c.render(w, r, "table", http.StatusOK, p)
}

// key returns the bytes of the typed key, or the error of a field.
func (d *tableData) key() ([]byte, error) {
	if err := d.Encoding.Validate(); err != nil {
		return nil, invalid("encoding", "The encoding %v.", err)
	}
	key, err := d.Encoding.Decode(d.Key)
	if err != nil {
		return nil, invalid("key", "The key is not valid %s.", d.Encoding)
	}
	return key, nil
}

// readRows sets the rows of d. A row may be as large as a decompressed batch, so it counts as a large batch.
func (c *Console) readRows(ctx context.Context, d *tableData, key []byte, q url.Values) error {
	keys, start, err := pageRange(key, q)
	if err != nil {
		return err
	}
	client, err := c.connect()
	if err != nil {
		return err
	}
	select {
	case c.large <- struct{}{}:
		defer func() { <-c.large }()
	case <-ctx.Done():
		return c.tableError(d.Topic, fmt.Errorf("waiting for other reads: %w", ctx.Err()))
	}
	table := admin.NewTable(client, d.Topic.Name, requestTimeout)
	if !d.Exact {
		return c.tableError(d.Topic, c.browse(ctx, table, d, keys, start))
	}
	row, err := table.Get(ctx, key)
	if row != nil {
		d.Row = newRecordData(d.Topic, row.Partition, c.formats.read(ctx, d.Topic.Name, &row.Record), "")
	}
	return c.tableError(d.Topic, err)
}

// tableError adds advice to an error of reading rows.
func (c *Console) tableError(t *topic, err error) error {
	const search = "Search the keys on its Records page instead."
	switch {
	case err == nil:
		return nil
	case errors.Is(err, admin.ErrNotTable):
		return &pageError{status: http.StatusBadRequest, text: fmt.Sprintf("Topic %s is not a table.", t.Name), todo: search}
	case errors.Is(err, admin.ErrNoTables):
		return &pageError{status: http.StatusBadGateway, text: fmt.Sprintf("The brokers cannot read the rows of topic %s.", t.Name), todo: "They are not leat, or an earlier version of leat. " + search}
	case errors.Is(err, kerr.ThrottlingQuotaExceeded):
		return &pageError{status: http.StatusTooManyRequests, text: "The quota for reading is used up.", todo: "Try again later.", err: err}
	case errors.Is(err, kerr.UnknownTopicOrPartition):
		return &pageError{status: http.StatusNotFound, text: fmt.Sprintf("Topic %q does not exist.", t.Name), todo: "It may have been deleted. See the Topics page."}
	case isDenied(err):
		return c.explainDenied(err, access.OnTopic(kmsg.ACLOperationRead, t.Name))
	}
	return unavailable(err, "The rows of table %s are unknown.", t.Name)
}

// isTable reports whether a topic is known to be a table that the user may read. It only decides
// whether a page links to the rows, and unlike the topic's configs needs no further ACL.
func (c *Console) isTable(ctx context.Context, t *topic) bool {
	ctx, cancel := context.WithTimeout(ctx, tableCheckTimeout)
	defer cancel()
	client, err := c.connect()
	return err == nil && admin.NewTable(client, t.Name, requestTimeout).Check(ctx) == nil
}
