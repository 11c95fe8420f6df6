package adminclient

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/leatlog/leat/internal/base"
	"github.com/leatlog/leat/internal/wire/errortext"
	"github.com/leatlog/leat/internal/wire/tableapi"
)

var (
	// ErrNotTable is returned by a Table whose topic is not a table.
	ErrNotTable = errors.New("the topic is not a table")
	// ErrNoTables is returned by a Table if no broker has the protocol extension.
	ErrNoTables = errors.New("the brokers cannot read tables: they are not leat, or an earlier version of leat")
)

const (
	// tablePause is the delay before the brokers are asked again.
	tablePause = 200 * time.Millisecond
	// tableAttempts is how many brokers can wait for leaders within a Table's timeout. A broker has
	// tableGrace longer to respond.
	tableAttempts = 3
	tableGrace    = time.Second
)

// Table reads the rows of a table through package tableapi. Any broker can serve it, so it tries the
// seeds and then the other brokers, and stays with the first that succeeds. It is not safe for
// concurrent use.
type Table struct {
	client  *kgo.Client
	topic   string
	timeout time.Duration

	preferred int       // index of the broker to ask first
	throttled time.Time // when the quota allows the next request
}

// NewTable returns a reader of a topic's rows. The timeout bounds each page, including its retries
// but not the time for which a quota throttles the client.
func NewTable(client *kgo.Client, topic string, timeout time.Duration) *Table {
	return &Table{client: client, topic: topic, timeout: timeout}
}

// Check returns nil if the topic is a table that the client may read or write. It asks only the first seed, once.
func (t *Table) Check(ctx context.Context) error {
	_, err := t.ask(ctx, t.client.SeedBrokers()[0], tableapi.Request{Op: tableapi.Check})
	return err
}

// Shapes returns the shapes of the table's keys and values.
func (t *Table) Shapes(ctx context.Context) (Shapes, error) {
	page, err := t.read(ctx, tableapi.Request{Op: tableapi.Check})
	return shapesOf(page.Layout), err
}

// Get returns the row of a key, or nil if there is none.
func (t *Table) Get(ctx context.Context, key []byte) (*tableapi.Row, error) {
	page, err := t.read(ctx, tableapi.Request{Op: tableapi.Get, Key: append([]byte{}, key...)})
	if err != nil || len(page.Rows) == 0 {
		return nil, err
	}
	return &page.Rows[0], nil
}

// Find is Get for a key that keys has converted from text. It prefers a row that is stored under the text itself, because
// another client may have spelled a JSON key in its own way.
func (t *Table) Find(ctx context.Context, keys Keys, text string, key []byte) (*tableapi.Row, error) {
	if keys.IsText() && text != string(key) {
		row, err := t.Get(ctx, []byte(text))
		if row != nil || err != nil {
			return row, err
		}
	}
	return t.Get(ctx, key)
}

// Scan calls each with the pages of a range, up to limit rows in all, or without a limit for 0. Each
// page is from a separate snapshot. Scan stops at the first error, including one of each.
func (t *Table) Scan(ctx context.Context, keys tableapi.Range, limit int64, each func([]tableapi.Row) error) error {
	for left := cmp.Or(limit, math.MaxInt64); ; {
		page, err := t.read(ctx, tableapi.Request{Op: tableapi.Scan, Range: keys, Limit: left})
		if err != nil {
			return err
		}
		rows := page.Rows[:min(int64(len(page.Rows)), left)]
		left -= int64(len(rows))
		if err := each(rows); err != nil || left == 0 || !page.More {
			return err
		}
		keys = keys.After(rows[len(rows)-1].Key)
	}
}

// read returns a page once the quota allows it. It fails at once if that is after ctx's deadline.
func (t *Table) read(ctx context.Context, req tableapi.Request) (tableapi.Page, error) {
	for {
		if wait := time.Until(t.throttled); wait > 0 {
			if deadline, ok := ctx.Deadline(); ok && deadline.Before(t.throttled) {
				return tableapi.Page{}, fmt.Errorf("%w (throttled for another %v)", kerr.ThrottlingQuotaExceeded, wait.Round(time.Second))
			}
			if err := base.Sleep(ctx, base.SystemClock{}, wait); err != nil {
				return tableapi.Page{}, err
			}
		}
		page, err := t.askAny(ctx, req)
		if !errors.Is(err, kerr.ThrottlingQuotaExceeded) {
			return page, err
		}
		t.throttled = time.Now().Add(max(time.Until(t.throttled), tablePause))
	}
}

// askAny asks the brokers in turn until one has a result, all lack the extension, or the timeout expires.
func (t *Table) askAny(ctx context.Context, req tableapi.Request) (tableapi.Page, error) {
	within, cancel := context.WithTimeout(ctx, t.timeout)
	defer cancel()
	var transient error // the latest error, except that a broker's response explains more than a failed connection
	for within.Err() == nil {
		brokers, unsupported := append(t.client.SeedBrokers(), t.client.DiscoveredBrokers()...), 0
		for i := 0; i < len(brokers) && within.Err() == nil; i++ {
			page, err := t.ask(within, brokers[t.preferred%len(brokers)], req)
			switch {
			case errors.Is(err, ErrNoTables):
				unsupported++
			case !isTransient(err):
				return page, err
			case kerr.IsRetriable(err) || !kerr.IsRetriable(transient):
				transient = err
			}
			t.preferred++
		}
		if unsupported == len(brokers) {
			return tableapi.Page{}, ErrNoTables
		}
		if base.Sleep(within, base.SystemClock{}, tablePause) != nil {
			break
		}
	}
	if errors.Is(ctx.Err(), context.Canceled) {
		return tableapi.Page{}, ctx.Err()
	}
	task := "read the rows"
	if req.Op == tableapi.DeleteStream {
		task = "delete the events"
	}
	return tableapi.Page{}, fmt.Errorf("no broker could %s within %v: %w", task, t.timeout, cmp.Or(transient, within.Err()))
}

// isTransient reports whether another broker, or a later attempt, may succeed after err.
func isTransient(err error) bool {
	if errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, kerr.ThrottlingQuotaExceeded) {
		return false
	}
	_, network := errors.AsType[net.Error](err) // includes an expired context
	return network || kerr.IsRetriable(err) || kgo.IsRetryableBrokerErr(err)
}

// ask sends a request to one broker.
func (t *Table) ask(ctx context.Context, broker *kgo.Broker, req tableapi.Request) (tableapi.Page, error) {
	wait := t.timeout / tableAttempts
	ctx, cancel := context.WithTimeout(ctx, wait+tableGrace)
	defer cancel()
	req.Topic, req.TimeoutMillis = t.topic, int32(min(wait.Milliseconds()+1, math.MaxInt32))
	result, err := broker.Request(ctx, req.Kafka())
	if err != nil {
		return tableapi.Page{}, err
	}
	resp := result.(*kmsg.DescribeProducersResponse)
	t.throttled = time.Now().Add(time.Duration(resp.ThrottleMillis) * time.Millisecond)
	if field, ok := tableapi.Field(&resp.UnknownTags); ok {
		page, err := tableapi.ParsePage(field)
		if err != nil {
			return page, err
		}
		page.Layout = tableapi.ParseLayout(&resp.UnknownTags)
		page.Stream, err = tableapi.ParseStreamState(&resp.UnknownTags)
		return page, err
	}
	if len(resp.Topics) == 0 || len(resp.Topics[0].Partitions) == 0 {
		return tableapi.Page{}, ErrNoTables
	}
	p := &resp.Topics[0].Partitions[0]
	if p.ErrorCode == kerr.InvalidRequest.Code && req.Op.IsOnStream() { // during an upgrade, another broker may know the operation
		return tableapi.Page{}, ErrNoTables
	}
	if p.ErrorCode == kerr.InvalidConfig.Code {
		return tableapi.Page{Layout: tableapi.ParseLayout(&resp.UnknownTags)}, ErrNotTable
	}
	return tableapi.Page{}, cmp.Or(errortext.OfCode(p.ErrorCode, p.ErrorMessage), ErrNoResult)
}
