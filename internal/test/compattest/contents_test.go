package compattest

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/leatlog/leat"
)

// contents describes a Log's data as one JSON line per topic, record and group, in a deterministic
// order. Lines only ever gain fields; a line from an earlier release is compared on the fields it
// has.
type contents []string

type topicLine struct {
	Topic      string           `json:"topic"`
	ID         leat.TopicID     `json:"id"`
	Config     leat.TopicConfig `json:"config"`
	Partitions [][2]leat.Offset `json:"partitions"` // log start offset and high watermark
}

type recordLine struct {
	Topic     string           `json:"topic"`
	Partition int32            `json:"partition"`
	Offset    leat.Offset      `json:"offset"`
	Epoch     leat.LeaderEpoch `json:"epoch"`
	Time      time.Time        `json:"time"`
	Key       *string          `json:"key"`
	Value     *string          `json:"value"`
	Headers   [][2]*string     `json:"headers,omitempty"`
}

type groupLine struct {
	Group   string                            `json:"group"`
	Offsets map[string]leat.OffsetAndMetadata `json:"offsets"` // by topic-partition
}

// text formats bytes for a line: quoted, or as a hash if they are long.
func text(b []byte) *string {
	if b == nil {
		return nil
	}
	s := strconv.Quote(string(b))
	if len(b) > 100 {
		s = fmt.Sprintf("%d bytes, SHA-256 %x", len(b), sha256.Sum256(b))
	}
	return &s
}

// contentsOf reads all data of a Log.
func contentsOf(t testing.TB, l *leat.Log) contents {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	var all contents
	add := func(line any) {
		b, err := json.Marshal(line)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, string(b))
	}
	topics, err := l.Topics(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, info := range topics {
		if info.Internal {
			continue // covered by the group lines below
		}
		line := topicLine{Topic: info.Name, ID: info.ID, Config: info.Config}
		var records []recordLine
		for number := range int32(info.Config.Partitions) {
			low, end, found := readPartition(ctx, t, l, info.Name, number)
			line.Partitions = append(line.Partitions, [2]leat.Offset{low, end})
			records = append(records, found...)
		}
		add(line)
		for _, r := range records {
			add(r)
		}
	}
	groups, err := l.Groups(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, g := range groups {
		offsets, err := l.GroupOffsets(ctx, g.Group)
		if err != nil {
			t.Fatal(err)
		}
		line := groupLine{Group: g.Group, Offsets: make(map[string]leat.OffsetAndMetadata)}
		for tp, o := range offsets {
			line.Offsets[fmt.Sprintf("%s-%d", tp.Topic, tp.Partition)] = o
		}
		add(line)
	}
	return all
}

func readPartition(ctx context.Context, t testing.TB, l *leat.Log, topic string, number int32) (low, end leat.Offset, records []recordLine) {
	t.Helper()
	bounds := leat.StartAt(func(p *leat.Partition) (leat.Offset, error) {
		var err error
		if end, err = leat.Latest(p); err == nil {
			low, err = leat.Earliest(p)
		}
		return low, err
	})
	c, err := l.NewConsumer(leat.Assign(topic, number), bounds)
	// NewConsumer waits a few seconds for a leader, but an election can take longer.
	for electing := new(leat.LeaderError); errors.As(err, &electing) && ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		c, err = l.NewConsumer(leat.Assign(topic, number), bounds)
	}
	if err != nil {
		t.Fatalf("%s-%d: %v", topic, number, err)
	}
	defer func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	}()
	for r, err := range c.RecordsToEnd(ctx) {
		if err != nil {
			t.Fatalf("%s-%d: %v", topic, number, err)
		}
		line := recordLine{
			Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Epoch: r.LeaderEpoch,
			Time: r.Timestamp.UTC(), Key: text(r.Key), Value: text(r.Value),
		}
		for _, h := range r.Headers {
			line.Headers = append(line.Headers, [2]*string{text([]byte(h.Key)), text(h.Value)})
		}
		records = append(records, line)
	}
	return low, end, records
}

// compare reports lines that are missing from got, different or unexpected.
func compare(t testing.TB, want, got contents) {
	t.Helper()
	const reported = 5
	wrong := 0
	for i := range max(len(want), len(got)) {
		w, g := "nothing", "nothing"
		if i < len(want) {
			w = want[i]
		}
		if i < len(got) {
			g = got[i]
		}
		if w == g || i < len(want) && i < len(got) && has(t, g, w) {
			continue
		}
		if wrong++; wrong <= reported {
			t.Errorf("line %d is\n%s\nwant\n%s", i+2, g, w)
		}
	}
	if wrong > reported {
		t.Errorf("%d lines of %d are wrong", wrong, len(want))
	}
}

// has reports whether the JSON line contains every field of part, with equal values.
func has(t testing.TB, line, part string) bool {
	t.Helper()
	var l, p any
	for s, v := range map[string]*any{line: &l, part: &p} {
		if err := json.Unmarshal([]byte(s), v); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
	return includes(l, p)
}

func includes(v, part any) bool {
	switch part := part.(type) {
	case map[string]any:
		v, ok := v.(map[string]any)
		return ok && !slices.ContainsFunc(slices.Collect(maps.Keys(part)), func(k string) bool { return !includes(v[k], part[k]) })
	case []any:
		v, ok := v.([]any)
		return ok && slices.EqualFunc(v, part, includes)
	}
	return v == part
}
