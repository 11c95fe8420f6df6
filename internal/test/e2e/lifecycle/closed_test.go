package lifecycle

import (
	"context"
	"reflect"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
)

// TestClosed uses reflection to call every method of a closed Log and its objects. Methods that
// return an error must return ErrClosed, and the others must be harmless. Arguments other than ctx
// and names are zero values.
func TestClosed(t *testing.T) {
	l := fixture.Open(t, leat.Config{})
	topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
	part, err := topic.Partition(0)
	require.NoError(t, err)
	p, err := l.NewProducer()
	require.NoError(t, err)
	c := fixture.NewConsumer(t, l, leat.Assign("t"))
	g := fixture.JoinGroup(t, l, "g", []string{"t"})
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
					require.ErrorIs(t, err, leat.ErrClosed)
					called++
				}
			})
		}
	}
	require.Greater(t, called, 30)
	for _, err := range c.Records(t.Context()) {
		require.ErrorIs(t, err, leat.ErrClosed)
	}
	for _, err := range g.Records(t.Context()) {
		require.ErrorIs(t, err, leat.ErrClosed)
	}
	reported := make(chan error, 1)
	p.Produce(t.Context(), leat.Record{Topic: "t"}, func(_ leat.RecordMetadata, err error) { reported <- err })
	require.ErrorIs(t, <-reported, leat.ErrClosed)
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
		case a.Type() == reflect.TypeFor[leat.Record]():
			a.Set(reflect.ValueOf(leat.Record{Topic: "t"}))
		case a.Type() == reflect.TypeFor[context.Context]():
			a.Set(reflect.ValueOf(t.Context()))
		case a.Kind() == reflect.String:
			a.SetString("t")
		case a.Type() == reflect.TypeFor[[]string]():
			a.Set(reflect.ValueOf([]string{"t"}))
		case a.Type() == reflect.TypeFor[leat.TopicPartition]():
			a.Set(reflect.ValueOf(leat.TopicPartition{Topic: "t", Partition: 0}))
		case a.Type() == reflect.TypeFor[leat.Start]():
			a.Set(reflect.ValueOf(leat.Start(leat.Earliest)))
		case variadic && a.Type() != reflect.TypeFor[leat.TopicPartition](): // options
			continue
		}
		in = append(in, a)
	}
	return in
}

// Close waits for a topic change in progress.
func TestCloseWaitsForAlterTopic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := fixture.Open(t, leat.Config{})
		fixture.CreateTopic(t, l, "t", leat.TopicConfig{})
		goOn := make(chan struct{})
		altered := make(chan error, 1)
		go func() {
			altered <- l.AlterTopic(context.Background(), "t", func(*leat.TopicConfig) { <-goOn })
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
