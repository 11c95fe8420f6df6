package damage

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/leatlog/leat"
)

// read reads everything through a Log, and compares it with the model. It continues after errors.
func (m *model) read(ctx context.Context, l *leat.Log) (err error) {
	for _, name := range topics {
		err = errors.Join(err, m.readTopic(ctx, l, name, false))
	}
	err = errors.Join(err, m.readTopic(ctx, l, ledger, true), m.readTable(ctx, l), m.readGroups(ctx, l), m.listJobs(ctx, l))
	_, failed := l.Topic(ctx, deleted)
	if failed == nil {
		failed = violated("a deleted topic is back", "%s", deleted)
	} else if errors.Is(failed, leat.ErrUnknownTopic) {
		failed = nil
	}
	return errors.Join(err, failed)
}

func (m *model) readTopic(ctx context.Context, l *leat.Log, name string, readCommitted bool) error {
	t := m.Topics[name]
	got, err := consume(ctx, l, name, readCommitted)
	missing := t.required()
	lastOfKey := make(map[string]leat.Offset)
	for i, r := range got {
		if i > 0 && r.Offset <= got[i-1].Offset {
			return violated("offsets go back", "%s: %d after %d", name, r.Offset, got[i-1].Offset)
		}
		if err := t.check(r, readCommitted); err != nil {
			return err
		}
		want := t.Records[r.Offset]
		if want != nil && want.lost && name != accounts { // whose rows restore their records
			return violated("a record that is reported as lost is returned", "%s: offset %d", name, r.Offset)
		}
		if want != nil && want.State == committed {
			lastOfKey[want.Key] = r.Offset
		}
		delete(missing, r.Offset)
	}
	if err != nil {
		return fmt.Errorf("reading %s: %w", name, err)
	}
	for offset := range missing {
		if !readCommitted || !t.hasOpenTransactionAt(offset) {
			return violated("a record is missing without a report", "%s: offset %d and %d others", name, offset, len(missing)-1)
		}
	}
	for key, latest := range t.latest() {
		if last, ok := lastOfKey[key]; ok && last != latest && !t.Records[latest].lost {
			return violated("a deleted key is back", "%s: %s at offset %d, deleted at %d", name, key, last, latest)
		}
	}
	return nil
}

// hasOpenTransactionAt reports whether an open transaction begins at or before an offset.
func (t *topic) hasOpenTransactionAt(offset leat.Offset) bool {
	for first, r := range t.Records {
		if first <= offset && (r.State == open || r.State == ending) {
			return true
		}
	}
	return false
}

// check returns a violation if a Log must not return a record.
func (t *topic) check(got leat.Record, readCommitted bool) error {
	want := t.Records[got.Offset]
	switch {
	case got.Offset < t.Start:
		return violated("a deleted record is returned", "%s: offset %d, below %d", got.Topic, got.Offset, t.Start)
	case want == nil && t.attempted[string(got.Value)]:
		return nil
	case want == nil || want.Key != string(got.Key) || want.Value != string(got.Value):
		return violated("a wrong record is returned", "%s: offset %d has %q=%.30q", got.Topic, got.Offset, got.Key, got.Value)
	case readCommitted && (want.State == aborted || want.State == open):
		return violated("an uncommitted record is returned", "%s: offset %d", got.Topic, got.Offset)
	}
	return nil
}

// consume returns the records of a topic. It skips holes, and returns the error of the first.
func consume(ctx context.Context, l *leat.Log, name string, readCommitted bool) (records []leat.Record, hole error) {
	options := []leat.ConsumerOption{leat.Assign(name, 0), leat.StartAt(leat.Earliest)}
	if !readCommitted {
		options = append(options, leat.WithUncommitted())
	}
	c, err := l.NewConsumer(options...)
	if err != nil {
		return nil, err
	}
	defer c.Close() // a consumer without a group has nothing to store
	next := leat.NoOffset
	for r, err := range c.RecordsToEnd(ctx) {
		if err == nil {
			records = append(records, r)
			continue
		}
		corrupt, ok := errors.AsType[*leat.CorruptRecordsError](err)
		if !ok || corrupt.Next <= next {
			return records, err
		}
		if next = corrupt.Next; hole == nil {
			hole = err
		}
		if err := c.Seek(leat.TopicPartition{Topic: name}, next); err != nil {
			return records, errors.Join(hole, err)
		}
	}
	return records, hole
}

func (m *model) readTable(ctx context.Context, l *leat.Log) error {
	t := m.Topics[accounts]
	table, err := l.Table(ctx, accounts)
	if err != nil {
		return err
	}
	latest := t.latest()
	logged, unreadable := consume(ctx, l, accounts, false)
	for r, err := range table.Scan(ctx, leat.KeyRange{}) {
		if err != nil {
			return fmt.Errorf("scanning the table: %w", err)
		}
		if err := t.check(r, true); err != nil {
			return err
		}
		if offset, ok := latest[string(r.Key)]; ok && r.Offset < offset && !t.Records[offset].lost {
			return violated("an overwritten or deleted row is returned", "%s at offset %d instead of %d", r.Key, r.Offset, offset)
		}
		if unreadable == nil && !slices.ContainsFunc(logged, func(record leat.Record) bool { return record.Offset == r.Offset }) {
			return violated("a row has no record", "%s at offset %d", r.Key, r.Offset)
		}
		delete(latest, string(r.Key))
	}
	for key, offset := range latest {
		if r := t.Records[offset]; r.Value != "" && !r.lost {
			return violated("a row is missing without a report", "%s at offset %d", key, offset)
		}
	}
	return nil
}

func (m *model) readGroups(ctx context.Context, l *leat.Log) error {
	for group, history := range m.Groups {
		offsets, err := l.GroupOffsets(ctx, group)
		if err != nil && !errors.Is(err, leat.ErrUnknownGroup) {
			return fmt.Errorf("reading a group's offsets: %w", err)
		}
		got := leat.NoOffset
		if o, ok := offsets[leat.TopicPartition{Topic: events}]; ok {
			got = o.Offset
		}
		switch {
		case got == history[len(history)-1]:
		case got != leat.NoOffset && !slices.Contains(history, got):
			return violated("a group has a wrong offset", "%s: %d, after %v", group, got, history)
		case !slices.Contains(m.lostGroups, group):
			return violated("a group's offset goes back without a report", "%s: %d, after %v", group, got, history)
		}
	}
	return nil
}

func (m *model) listJobs(ctx context.Context, l *leat.Log) error {
	for query := (leat.JobQuery{}); ; {
		page, next, err := l.Jobs(ctx, queue, query)
		for _, job := range page {
			if m.Finished[job.Offset] {
				return violated("a finished job is back without a report", "offset %d is %s", job.Offset, job.State)
			}
		}
		if err != nil {
			return fmt.Errorf("listing jobs: %w", err)
		}
		if query.Page = next; next == "" {
			return nil
		}
	}
}
