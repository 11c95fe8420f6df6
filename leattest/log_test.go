package leattest_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/leattest"
)

// fakeTB is a testing.TB that records failures and runs its cleanups when end is called.
type fakeTB struct {
	testing.TB
	cleanups []func()
	failures []string
}

func (t *fakeTB) Helper()          {}
func (t *fakeTB) Cleanup(f func()) { t.cleanups = append(t.cleanups, f) }
func (t *fakeTB) Errorf(format string, args ...any) {
	t.failures = append(t.failures, fmt.Sprintf(format, args...))
}

// fatal is the value that fakeTB.Fatalf panics with instead of exiting the goroutine.
type fatal string

func (t *fakeTB) Fatalf(format string, args ...any) { panic(fatal(fmt.Sprintf(format, args...))) }

func (t *fakeTB) end() {
	for i := len(t.cleanups) - 1; i >= 0; i-- {
		t.cleanups[i]()
	}
}

// useLog produces and reads a record.
func useLog(t *testing.T, log *leat.Log) {
	t.Helper()
	if _, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{}); err != nil {
		t.Fatal(err)
	}
	p, err := log.NewProducer()
	if err != nil {
		t.Fatal(err)
	}
	if _, err := p.ProduceSync(t.Context(), leat.Record{Topic: "t", Value: []byte("v")}); err != nil {
		t.Fatal(err)
	}
	c, err := log.NewConsumer(leat.Assign("t"))
	if err != nil {
		t.Fatal(err)
	}
	if rs, err := c.Poll(t.Context(), 0); err != nil || len(rs) != 1 {
		t.Fatal(rs, err)
	}
}

func TestNewClosesTheLog(t *testing.T) {
	for name, option := range map[string]leattest.Option{
		"in memory": nil,
		"on disk":   leattest.WithDir(t.TempDir()),
		"as usual":  leattest.WithConfig(func(c *leat.Config) { c.RetentionCheckInterval, c.CompactionInterval = 0, 0 }),
	} {
		t.Run(name, func(t *testing.T) {
			in := &fakeTB{TB: t}
			log := leattest.New(in, option)
			useLog(t, log)
			in.end()
			if len(in.failures) > 0 {
				t.Errorf("failures: %q", in.failures)
			}
			if _, err := log.Topics(context.Background()); err != leat.ErrClosed {
				t.Errorf("the Log is open: %v", err)
			}
		})
	}
}

var autoCreate = leattest.WithConfig(func(c *leat.Config) { c.AutoCreateTopics = true })

func TestNewFindsLeaks(t *testing.T) {
	for _, check := range []bool{true, false} {
		in := &fakeTB{TB: t}
		var options []leattest.Option
		if !check {
			options = append(options, leattest.WithoutLeakCheck())
		}
		p, err := leattest.New(in, append(options, autoCreate)...).NewProducer()
		if err != nil {
			t.Fatal(err)
		}
		stop, stopped := make(chan struct{}), make(chan struct{})
		p.Produce(t.Context(), leat.Record{Topic: "t"}, func(leat.RecordMetadata, error) {
			go func() {
				defer close(stopped)
				<-stop
			}()
		})
		in.end()
		close(stop)
		<-stopped
		if found := len(in.failures) == 1 && strings.Contains(in.failures[0], "TestNewFindsLeaks"); found != check {
			t.Errorf("with the check %v: failures %q", check, in.failures)
		}
	}
}

func TestLeakCheckIgnoresOtherLogs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first := leattest.New(t)
		useLog(t, leattest.New(t))
		useLog(t, first)
		if _, err := first.JoinGroup(t.Context(), "g", []string{"t"}); err != nil { // starts a coordinator
			t.Fatal(err)
		}
	})
}

func TestLeakCheckCoversAllGoroutinesOfLog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		in := &fakeTB{TB: t}
		log := leattest.New(in)
		defer in.end()
		useLog(t, log)
		if _, err := log.JoinGroup(t.Context(), "g", []string{"t"}); err != nil {
			t.Fatal(err)
		}
		in.cleanups[0]() // the check, while the Log is open
		for _, part := range []string{"pebble", "eventloop", "member", "clockguard"} {
			if !strings.Contains(fmt.Sprint(in.failures), part) {
				t.Errorf("no goroutine of %s in %q", part, in.failures)
			}
		}
	})
}

// TestNewInParallelTests ends a test while a test that started later still has its Log open.
func TestNewInParallelTests(t *testing.T) {
	t.Run("parallel", func(t *testing.T) {
		t.Parallel()
		t.Run("part of it", func(t *testing.T) {
			in := &fakeTB{TB: t}
			useLog(t, leattest.New(in))
			useLog(t, leattest.New(t))
			in.end()
			if len(in.failures) > 0 {
				t.Errorf("failures: %q", in.failures)
			}
		})
	})
}

func TestNewFails(t *testing.T) {
	defer func() {
		if m, ok := recover().(fatal); !ok || !strings.Contains(string(m), "CacheBytes") {
			t.Errorf("ended with %v", m)
		}
	}()
	leattest.New(&fakeTB{TB: t}, leattest.WithConfig(func(c *leat.Config) { c.CacheBytes = -1 }))
	t.Error("a bad config was taken")
}

// TestExample runs the documentation example.
func TestExample(t *testing.T) { testRetention(t) }

// TestNewReopensDir opens the same directory twice.
func TestNewReopensDir(t *testing.T) {
	dir := t.TempDir()
	log := leattest.New(t, leattest.WithDir(dir))
	useLog(t, log)
	if err := log.Close(); err != nil {
		t.Fatal(err)
	}
	log = leattest.New(t, leattest.WithDir(dir))
	if _, err := log.Topic(t.Context(), "t"); err != nil {
		t.Error(err)
	}
}

func TestNewWithClock(t *testing.T) {
	clock := leattest.NewClock(time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC))
	log := leattest.New(t, leattest.WithClock(clock))
	topic, err := log.CreateTopic(t.Context(), "t", leat.TopicConfig{})
	if err != nil {
		t.Fatal(err)
	}
	if got := topic.Info().Created; !got.Equal(clock.Now()) {
		t.Errorf("created at %v, the clock shows %v", got, clock.Now())
	}
	if n := clock.Pending(); n != 0 {
		t.Errorf("%d timers wait on the clock, want none", n)
	}
}

func TestNewInBubble(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { useLog(t, leattest.New(t)) })
}
