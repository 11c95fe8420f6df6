package console

import (
	"context"

	"github.com/leatlog/leat/internal/adminclient"
)

// tombstoneQuestion names what a null value for a typed key deletes.
func (c *Console) tombstoneQuestion(ctx context.Context, t *topic, key string) question {
	q := question{Title: "Produce a null value for the key " + key + "?", Button: "Produce the tombstone", Back: link("records", "topic", t.Name), Object: []any{t.ID}, Amount: unknown}
	d := tableData{Topic: t, Key: key, Encoding: adminclient.AutoKeys, Exact: true}
	rejected, err := c.readRows(ctx, &d, nil)
	switch {
	case rejected != nil || err != nil: // the topic is not a table, or its rows cannot be read
		q.Effects = []string{"If topic " + t.Name + " is a table or is compacted, this deletes the key and its value. That cannot be undone."}
	case d.Row == nil:
		q.Effects = []string{"Table " + t.Name + " has no row with this key, so this deletes nothing."}
		q.Amount, q.Harmless = 0, true
	default:
		q.Title, q.Button = "Delete row "+key+" of table "+t.Name+"?", "Delete the row"
		q.Effects = []string{"A null value deletes the row, which was last written at offset " + formatCount(d.Row.Offset) + ". This cannot be undone."}
		q.Amount = d.Row.Offset + 1 // it grows with each write, so that a busy row can be deleted like a busy topic
	}
	return q
}
