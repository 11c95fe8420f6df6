package lifecycle

import (
	"context"
	"errors"
	"net"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/leatlog/leat"
	"github.com/leatlog/leat/internal/adminclient/inprocess"
	"github.com/leatlog/leat/internal/test/e2e/fixture"
	"github.com/leatlog/leat/leattest"
)

// A dialed Log lacks the parts that need the directory, so a method that uses one without a check panics. Each method gets
// valid arguments, so that no validation hides that, and is called again after Close.
func TestDialedMethods(t *testing.T) {
	unsupported := []string{"Checkpoint", "ClusterInfo", "DialClient", "DialNode", "DrainNode", "FinalizeUpgrade", "RemoveNode",
		"ServeKafka", "SetDefaultReplicationFactor", "SetReplicationFactor", "UndrainNode", "UploadBackup", "WaitBackup"}
	for i, of := range []reflect.Type{reflect.TypeFor[*leat.Log](), reflect.TypeFor[*leat.Topic](), reflect.TypeFor[*leat.Partition]()} {
		for n := range of.NumMethod() {
			name := of.Method(n).Name
			t.Run(of.Elem().Name()+"."+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					l := leattest.Dial(t, leattest.New(t, leattest.WithoutLeakCheck(), leattest.WithConfig(func(c *leat.Config) {
						c.Groups.OffsetsPartitions = 1
					})))
					topic := fixture.CreateTopic(t, l, "t", leat.TopicConfig{CleanupPolicy: leat.Compact, Table: name == "Table"})
					fixture.CreateTopic(t, l, "in", leat.TopicConfig{})
					fixture.Produce(t, l, "in", 0, "v")
					m := reflect.ValueOf([]any{l, topic, fixture.Partition(t, l, "in", 0)}[i]).Method(n)
					if err := callValid(t, m); slices.Contains(unsupported, name) {
						require.ErrorIs(t, err, leat.ErrDialed)
						require.ErrorIs(t, err, errors.ErrUnsupported)
					} else if err != nil {
						require.NotErrorIs(t, err, errors.ErrUnsupported)
						require.NotErrorIs(t, err, leat.ErrInvalidConfig)
						require.NotContains(t, err.Error(), "panic")
					}
					require.NoError(t, l.Close())
					if err := callValid(t, m); err != nil {
						require.ErrorIs(t, err, leat.ErrClosed)
					}
				})
			})
		}
	}
}

// callValid calls m with valid arguments and functions that do nothing, and returns its error.
func callValid(t *testing.T, m reflect.Value) (err error) {
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second) // ends Process and Work
	defer cancel()
	in := arguments(t, m.Type())
	for _, a := range in {
		switch p := a.Addr().Interface().(type) {
		case *context.Context:
			*p = ctx
		case *net.Listener:
			*p = inprocess.NewListener(nil)
		case *[]string:
			*p = []string{"in"}
		case *int:
			*p = 2
		case *time.Time:
			*p = time.Now()
		case *leat.Schedule:
			*p = leat.Schedule{Name: "s", Topic: "in", Cron: "* * * * *"}
		case *leat.JobQuery:
			p.State = leat.JobReady
		case *leat.JobSelection:
			p.State = leat.JobRetrying
		case *leat.JobID:
			p.Topic = "in"
		}
		if f := a.Type(); f.Kind() == reflect.Func && a.IsNil() {
			a.Set(reflect.MakeFunc(f, func([]reflect.Value) (out []reflect.Value) {
				for i := range f.NumOut() {
					out = append(out, reflect.Zero(f.Out(i)))
				}
				return out
			}))
		}
	}
	require.NotPanics(t, func() {
		if out := m.Call(in); len(out) > 0 {
			err, _ = out[len(out)-1].Interface().(error)
		}
	})
	return err
}
