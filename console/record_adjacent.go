package console

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"strconv"
)

// The offset next to a record may be a transaction's marker, aborted, or removed by compaction. So Previous and Next name
// the record that they leave, and a page of the records list that begins beside it. Only a click searches.

// AdjacentLink returns the URL of the first record that a list of d's partition has, in an order and from a cursor's offset.
func (d *recordData) AdjacentLink(from string, offset int64) string {
	return link("record", append(d.place(), "from", from, "at", fmt.Sprintf("%d:%d", d.Partition, offset))...)
}

// moveToAdjacent sets the offset of q to the first record of the list that q names. If there is none, it leaves the offset,
// and returns a notice.
func (c *Console) moveToAdjacent(ctx context.Context, q url.Values) (notice string, _ error) {
	query := recordsQuery{Topic: q.Get("topic"), Partition: q.Get("partition"), From: q.Get("from"), At: q.Get("at")}
	_, t, err := c.topicOf(ctx, query.Topic)
	if err != nil {
		return "", err
	}
	if err := query.resolve(ctx, c, t); err != nil {
		return "", err
	}
	back, err := c.acquireReader(ctx)
	if err != nil {
		return "", err
	}
	defer back()
	s, err := c.scanOf(ctx, t, &query)
	if err != nil {
		return "", err
	}
	rows, err := s.page(ctx, 1)
	if len(rows) > 0 {
		q.Set("offset", strconv.FormatInt(rows[0].Offset, 10))
		return "", nil
	}
	end := "This is the last record of the partition."
	if s.back {
		end = "This is the first record of the partition."
	}
	return cmp.Or(s.unread(), s.behindTransaction(), end), err
}
