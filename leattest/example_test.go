package leattest_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// testRetention shows a typical retention test: it advances the clock past a topic's retention
// period.
func testRetention(t *testing.T) {
	clock := leattest.NewClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	log := leattest.New(t, leattest.WithClock(clock)) // closed when the test ends
	topic, err := log.CreateTopic(t.Context(), "orders", leat.TopicConfig{Retention: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	p, err := log.NewProducer()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.ProduceSync(t.Context(), leat.Record{Topic: "orders", Value: []byte("old")}); err != nil {
		t.Fatal(err)
	}
	clock.Advance(2 * time.Hour)
	removed, err := topic.ApplyRetention(t.Context())
	if err != nil || removed.RecordsRemoved != 1 {
		t.Errorf("removed %d records, error %v; want the old one", removed.RecordsRemoved, err)
	}
}

func ExampleNew() {
	tests := map[string]func(*testing.T){"TestRetention": testRetention}
	fmt.Println(len(tests), "test")
	// Output: 1 test
}
