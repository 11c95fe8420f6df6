package seams

import (
	"bytes"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/sim/fakeclock"
	"github.com/leatlog/leat/internal/table/streamkey"
)

// oracle knows what each topic contains once all readers have caught up. It learns that from the application's
// acknowledged writes, and never from the Log.
type oracle struct {
	clock   leat.Clock
	topics  map[string]topic
	entries map[string][]entry // by topic; a compacted topic has one entry for each key
	aborted map[string]bool    // the values of Kafka transactions that were aborted
}

// entry is a record or a row that exists during [from, until). A zero until means forever.
type entry struct {
	key, value  string
	from, until time.Time
}

// reading is the content of a topic, as an interface has returned it.
type reading struct {
	topic   string
	how     string   // the call that has returned it
	records []record // those of one partition are in order
	// isRows is set for the rows of a table, as opposed to the records of its log.
	isRows bool
	// isUncommitted is set for a client with read_uncommitted, which may get the records of aborted Kafka transactions.
	isUncommitted bool
}

// record has a nil value if it is a tombstone.
type record struct{ key, value []byte }

func newOracle(clock leat.Clock) *oracle {
	return &oracle{clock: clock, topics: map[string]topic{}, entries: map[string][]entry{}, aborted: map[string]bool{}}
}

// put expects a record from now on.
func (o *oracle) put(topic, key, value string) {
	o.add(topic, entry{key: key, value: value, from: o.clock.Now()})
}

// add expects an entry in a topic, and in its copy.
func (o *oracle) add(topic string, e entry) {
	for name := topic; name != ""; name = o.topics[name].copiedTo {
		if o.topics[name].isCompacted() {
			o.drop(name, func(old entry) bool { return old.key == e.key })
		}
		o.entries[name] = append(o.entries[name], e)
	}
}

// delete expects a key to be gone from a compacted topic, and from its copy.
func (o *oracle) delete(topic, key string) {
	for name := topic; name != ""; name = o.topics[name].copiedTo {
		o.drop(name, func(e entry) bool { return e.key == key })
	}
}

// retain expects a retention to delete the topic's records that are older now. Their copies stay.
func (o *oracle) retain(topic string, retention time.Duration) {
	oldest := o.clock.Now().Add(-retention)
	o.drop(topic, func(e entry) bool { return e.from.Before(oldest) })
}

func (o *oracle) drop(topic string, isDropped func(entry) bool) {
	o.entries[topic] = slices.DeleteFunc(o.entries[topic], isDropped)
}

// save returns a function that takes the oracle back to its current state.
func (o *oracle) save() (restore func()) {
	saved := make(map[string][]entry)
	for topic, entries := range o.entries {
		saved[topic] = slices.Clone(entries)
	}
	return func() { o.entries = saved }
}

// live returns the entries that the topic has now.
func (o *oracle) live(topic string) (live []entry) {
	now := o.clock.Now()
	for _, e := range o.entries[topic] {
		isExpired := !e.until.IsZero() && !now.Before(e.until)
		if !now.Before(e.from) && !isExpired {
			live = append(live, e)
		}
	}
	return live
}

// mayKeep reports whether a text may still be on a disk after an erasure.
func (o *oracle) mayKeep(text string) bool {
	for topic := range o.topics {
		if slices.ContainsFunc(o.live(topic), func(e entry) bool { return strings.Contains(e.key+e.value, text) }) {
			return true
		}
	}
	return o.aborted[text]
}

// check returns an error unless a reading has each live entry once, and nothing else.
func (o *oracle) check(r reading) error {
	records := r.records
	if r.isUncommitted {
		records = slices.DeleteFunc(slices.Clone(records), func(r record) bool { return o.aborted[string(r.value)] })
	}
	if o.topics[r.topic].hasStreams {
		records = slices.DeleteFunc(slices.Clone(records), func(r record) bool { return streamkey.IsMarker(r.key) })
	}
	if o.topics[r.topic].hasStreams && r.how == "Consumer" {
		records = withoutDeletedStreams(records)
	}
	if o.topics[r.topic].isCompacted() && !r.isRows {
		records = compact(records)
	}

	surplus := make(map[string]int)
	for _, r := range records {
		surplus[fmt.Sprintf("%s=%s", r.key, r.value)]++
	}
	for _, e := range o.live(r.topic) {
		surplus[e.key+"="+e.value]--
	}
	var missing, unexpected []string
	for _, text := range slices.Sorted(maps.Keys(surplus)) {
		if surplus[text] < 0 {
			missing = append(missing, text)
		} else if surplus[text] > 0 {
			unexpected = append(unexpected, text)
		}
	}
	if len(missing)+len(unexpected) > 0 {
		return fmt.Errorf("%s of %s: missing %q, unexpected %q", r.how, r.topic, missing, unexpected)
	}
	return nil
}

// compact returns the latest record of each key that is not deleted.
func compact(records []record) []record {
	latest := make(map[string]record)
	for _, r := range records {
		latest[string(r.key)] = r
		if r.value == nil {
			delete(latest, string(r.key))
		}
	}
	return slices.Collect(maps.Values(latest))
}

// withoutDeletedStreams applies the one tombstone that a Consumer gets for the deletion of a stream.
func withoutDeletedStreams(records []record) (live []record) {
	for _, r := range records {
		if r.value != nil {
			live = append(live, r)
			continue
		}
		live = slices.DeleteFunc(live, func(old record) bool { return bytes.Equal(streamkey.Prefix(old.key), streamkey.Prefix(r.key)) })
	}
	return live
}

func TestOracleRejectsWrongReadings(t *testing.T) {
	clock := fakeclock.NewManual(time.Unix(0, 0))
	o := newOracle(clock)
	o.topics["table"] = topic{config: table}
	o.put("log", "a", "1")
	o.add("log", entry{key: "b", value: "due later", from: clock.Now().Add(time.Hour)})
	o.aborted["aborted"] = true
	o.put("table", "a", "1")
	o.put("table", "a", "2")
	o.put("table", "b", "3")
	o.delete("table", "b")
	o.add("table", entry{key: "c", value: "expired", until: clock.Now()})

	for _, c := range []struct {
		name    string
		reading reading
		records []string // a key without a value is a tombstone
		isRight bool
	}{
		{"all records", reading{topic: "log"}, []string{"a=1"}, true},
		{"lost record", reading{topic: "log"}, nil, false},
		{"repeated record", reading{topic: "log"}, []string{"a=1", "a=1"}, false},
		{"changed record", reading{topic: "log"}, []string{"a=2"}, false},
		{"early record", reading{topic: "log"}, []string{"a=1", "b=due later"}, false},
		{"aborted record", reading{topic: "log"}, []string{"a=1", "a=aborted"}, false},
		{"aborted record with read_uncommitted", reading{topic: "log", isUncommitted: true}, []string{"a=1", "a=aborted"}, true},
		{"failed Update with read_uncommitted", reading{topic: "log", isUncommitted: true}, []string{"a=1", "a=2"}, false},
		{"log of a table", reading{topic: "table"}, []string{"a=1", "a=2", "b=3", "b"}, true},
		{"missed tombstone", reading{topic: "table"}, []string{"a=2", "b=3"}, false},
		{"old value", reading{topic: "table"}, []string{"a=2", "a=1"}, false},
		{"all rows", reading{topic: "table", isRows: true}, []string{"a=2"}, true},
		{"repeated row", reading{topic: "table", isRows: true}, []string{"a=2", "a=2"}, false},
		{"expired row", reading{topic: "table", isRows: true}, []string{"a=2", "c=expired"}, false},
	} {
		for _, text := range c.records {
			key, value, hasValue := strings.Cut(text, "=")
			r := record{key: []byte(key)}
			if hasValue {
				r.value = []byte(value)
			}
			c.reading.records = append(c.reading.records, r)
		}
		err := o.check(c.reading)
		require.Equal(t, c.isRight, err == nil, "%s: %v", c.name, err)
	}
}
