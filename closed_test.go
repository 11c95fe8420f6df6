package leat

import (
	"context"
	"reflect"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"
)

// TestClosed uses reflection to call every method of a closed Log and its objects. Methods that
// return an error must return ErrClosed, and the others must be harmless. Arguments other than ctx
// and names are zero values.
func TestClosed(t *testing.T) {
	l := openTest(t, Config{})
	topic := mustTopic(t, l, "t", TopicConfig{})
	part, err := topic.Partition(0)
	require.NoError(t, err)
	p, err := l.NewProducer()
	require.NoError(t, err)
	c := mustConsumer(t, l, Assign("t"))
	g := mustJoin(t, l, "g", []string{"t"})
	require.NoError(t, l.Close())

	works := map[string]bool{ // methods that work on a closed Log
		"Topic.Partition": true,
		"Log.Close":       true, "Producer.Close": true, "Consumer.Close": true, "ConsumerGroup.Close": true,
	}
	called := 0
	for _, of := range []any{l, topic, part, p, c, g} {
		v := reflect.ValueOf(of)
		for i := range v.NumMethod() {
			m := v.Method(i)
			name := v.Elem().Type().Name() + "." + v.Type().Method(i).Name
			t.Run(name, func(t *testing.T) {
				out := m.Call(arguments(t, m.Type()))
				if n := len(out); n > 0 && out[n-1].Type() == reflect.TypeFor[error]() {
					err, _ := out[n-1].Interface().(error)
					if works[name] {
						require.NoError(t, err)
						return
					}
					require.ErrorIs(t, err, ErrClosed)
					called++
				}
			})
		}
	}
	require.Greater(t, called, 30)
	for _, err := range c.Records(t.Context()) {
		require.ErrorIs(t, err, ErrClosed)
	}
	for _, err := range g.Records(t.Context()) {
		require.ErrorIs(t, err, ErrClosed)
	}
	reported := make(chan error, 1)
	p.Produce(t.Context(), Record{Topic: "t"}, func(_ RecordMetadata, err error) { reported <- err })
	require.ErrorIs(t, <-reported, ErrClosed)
}

// arguments returns plausible arguments for a function of type f.
func arguments(t *testing.T, f reflect.Type) []reflect.Value {
	var in []reflect.Value
	for i := range f.NumIn() {
		at := f.In(i)
		variadic := f.IsVariadic() && i == f.NumIn()-1
		if variadic {
			at = at.Elem()
		}
		a := reflect.New(at).Elem()
		switch {
		case a.Type() == reflect.TypeFor[Record]():
			a.Set(reflect.ValueOf(Record{Topic: "t"}))
		case a.Type() == reflect.TypeFor[context.Context]():
			a.Set(reflect.ValueOf(t.Context()))
		case a.Kind() == reflect.String:
			a.SetString("t")
		case a.Type() == reflect.TypeFor[[]string]():
			a.Set(reflect.ValueOf([]string{"t"}))
		case a.Type() == reflect.TypeFor[TopicPartition]():
			a.Set(reflect.ValueOf(TopicPartition{Topic: "t", Partition: 0}))
		case a.Type() == reflect.TypeFor[Start]():
			a.Set(reflect.ValueOf(Start(Earliest)))
		case variadic && a.Type() != reflect.TypeFor[TopicPartition](): // options
			continue
		}
		in = append(in, a)
	}
	return in
}

// Close waits for a topic change in progress.
func TestCloseWaitsForAlterTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, err := Open(t.Context(), Config{InMemory: true})
		require.NoError(t, err)
		mustTopic(t, l, "t", TopicConfig{})
		goOn := make(chan struct{})
		altered := make(chan error, 1)
		go func() {
			altered <- l.AlterTopic(context.Background(), "t", func(*TopicConfig) { <-goOn })
		}()
		synctest.Wait()
		closed := make(chan error, 1)
		go func() { closed <- l.Close() }()
		synctest.Wait()
		require.Empty(t, closed)
		close(goOn)
		require.NoError(t, <-altered)
		require.NoError(t, <-closed)
	})
}

// A loop that continues after errors ends when the Log closes, even before the Log has closed its
// consumer.
func TestRecordsEndWhileTheLogCloses(t *testing.T) {
	l := openTest(t, Config{})
	mustTopic(t, l, "t", TopicConfig{})
	c := mustConsumer(t, l, Assign("t"))
	closing := func(is bool) {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.closing = is
	}
	closing(true)
	defer closing(false)
	reported := 0
	for _, err := range c.Records(t.Context()) {
		require.ErrorIs(t, err, ErrClosed)
		reported++
		require.Equal(t, 1, reported)
	}
}
